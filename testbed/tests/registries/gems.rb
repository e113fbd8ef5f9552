# Writes a gem server's files for the gems that Debian's packages have installed.
# Arguments: the root of the installation, and the server's directory.
require "fileutils"
require "rubygems/package"
require "tmpdir"
require "zlib"

ROOT, SITE = ARGV.map { |path| File.expand_path(path).chomp("/") }
HOMES = %w[/usr/share/rubygems-integration/* /usr/lib/*/rubygems-integration/* /usr/lib/ruby/gems/*].freeze
LISTS = Dir["#{ROOT}/var/lib/dpkg/info/*.list"].map { |list| File.readlines(list, chomp: true) }

def files_below(directory, prefix)
  Dir.glob("**/*", File::FNM_DOTMATCH, base: directory).to_h { |name| [prefix + name, "#{directory}/#{name}"] }
end

# The installed files by their names in the gem. A default gem has none: every Ruby of the series has its files.
def files_of(spec, path)
  return {} if path.include?("/default/")

  home = File.dirname(path, 2)
  own = files_below("#{home}/gems/#{spec.full_name}", "")
  Dir["#{home}/extensions/*/*/#{spec.full_name}"].each { |directory| own.merge!(files_below(directory, "lib/")) }
  return own unless own.empty?

  # Older packages spread their files over Ruby's load path.
  list = LISTS.find { |names| names.include?(path.delete_prefix(ROOT)) } || []
  list.filter_map { |name| ["lib/#{$1}", ROOT + name] if name =~ %r{/vendor_ruby/(?:\d[\d.]+/)?(.+)} }.to_h
end

# Extensions stay compiled. Only the name of Ruby's library differs in the stack, and it is padded to the same length.
def content_of(file)
  bytes = File.binread(file)
  return bytes unless file.end_with?(".so")

  bytes.gsub(/libruby-(\d\.\d)\.so\.\d\.\d/n) { |name| "libruby.so.#{$1}".ljust(name.size, "\0") }
end

def publish(spec, files)
  spec.extensions = []
  spec.extra_rdoc_files = []
  spec.test_files = []
  spec.executables = spec.executables.select { |name| files.key?("#{spec.bindir}/#{name}") }
  spec.files = files.keys
  Dir.mktmpdir do |directory|
    files.each do |name, file|
      FileUtils.mkdir_p(File.dirname("#{directory}/#{name}"))
      File.binwrite("#{directory}/#{name}", content_of(file))
    end
    Dir.chdir(directory) { Gem::Package.build(spec, true, false, "#{SITE}/gems/#{spec.file_name}") }
  end
  File.binwrite("#{SITE}/quick/Marshal.4.8/#{spec.spec_name}.rz", Zlib.deflate(Marshal.dump(spec)))
  [spec.name, spec.version, "ruby"]
end

FileUtils.mkdir_p(["#{SITE}/gems", "#{SITE}/quick/Marshal.4.8"])
Gem::DefaultUserInteraction.ui = Gem::SilentUI.new
found = HOMES.flat_map { |home| Dir["#{ROOT}#{home}/specifications/**/*.gemspec"] }
found = found.map { |path| [Gem::Specification.load(path).dup, path] }
found.reject! { |spec, _| %w[bundler rubygems-update].include?(spec.name) }
newest = found.group_by { |spec, _| spec.name }.values.map { |versions| versions.max_by { |spec, _| spec.version } }
index = newest.map { |spec, path| publish(spec, files_of(spec, path).select { |_, file| File.file?(file) }) }
{ "specs" => index, "latest_specs" => index, "prerelease_specs" => [] }.each do |name, list|
  File.binwrite("#{SITE}/#{name}.4.8.gz", Zlib.gzip(Marshal.dump(list)))
end
