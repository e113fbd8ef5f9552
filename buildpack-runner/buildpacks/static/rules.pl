# The settings of a static site as rules of nginx, from Staticfile, static.json, _headers and _redirects.
# Writes .slipway/http.conf and .slipway/server.conf, and prints the folder that is served. The stack has no modules of Perl.
use strict;
use warnings;

sub slurp { open(my $file, '<', $_[0]) or return ''; local $/; (<$file> // '') =~ s/\r//gr }
sub spill { open(my $file, '>', $_[0]) or die "$_[0]: $!\n"; print $file map { "$_\n" } @_[1 .. $#_] }

# The next value of JSON in $_.
sub json {
    return $1 =~ s/\\(.)/$1/gr if /\G\s*"((?:[^"\\]|\\.)*)"/gc;
    return $1 eq 'false' || $1 eq 'null' ? 0 : $1 if /\G\s*([\w.+-]+)/gc;
    /\G\s*([\[{])/gc or die "static.json is no JSON, at byte " . (pos // 0) . "\n";
    my ($open, @items) = $1;
    until (/\G\s*[\]}]/gc) { push @items, json(); /\G\s*[:,]/gc }
    $open eq '{' ? {@items} : \@items;
}

sub quoted { '"' . ($_[0] =~ s/(["\\])/\\$1/gr =~ s/\$/\${dollar}/gr) . '"' }

# A path with `*` and `:name` as a regular expression. $star is what a single star stands for.
sub pattern {
    my ($path, $star) = @_;
    '"~^' . ($path =~ s{(\*\*?)|(?<=/):(\w+)|(\W)}{$1 ? ($1 eq '*' ? $star : '.*') : $2 ? "(?<p_$2>[^/]+)" : sprintf '\x%02x', ord $3}ger) . '$"';
}

my %file = slurp('Staticfile') =~ /^([a-z_]+):[ \t]*(.*?)\s*$/mg;
my %json = map { %{ json() } } grep { /\S/ } slurp('static.json');
my @unread = ((grep { !/^(root|pushstate|force_https)$/ } keys %file),
    grep { !/^(root|clean_urls|https_only|error_page|routes|redirects|headers)$/ } keys %json);
die "static.json: basic_auth is not supported, and the site would be public\n" if $json{basic_auth};
print STDERR " !     settings that are not read: @{[sort @unread]}\n" if @unread;

my $root = $ENV{NGINX_ROOT} || $file{root} || $json{root} || (-f 'static.json' && -d 'public_html' && 'public_html')
    || (grep { -f "$_/index.html" } qw(. public public_html www))[0] || '.';
$root =~ s{/+$}{};
die "root: $root is not a folder of the app: name one relative to the top of the repository, without spaces\n" if $root =~ m{^/|\.\.|[^\w./-]};
die "the folder $root is not there: commit it, or name another one as root\n" unless -d $root;

# Each is a list of `pattern value;` for a map, in which the first match counts.
my (%headers, %redirects, @fallbacks);
my $path;
for (grep { !/^\s*(#|$)/ } split /\n/, slurp("$root/_headers")) {
    if (m{^(/\S*)\s*$}) { $path = $1; next }
    my ($name, $value) = /^\s+([\w-]+):\s*(.*?)\s*$/;
    die "_headers: `$_` is neither a path nor an indented header below one\n" unless $path && $name;
    unshift @{ $headers{lc $name} }, pattern($path, '.*') . ' ' . quoted($value) . ';';
}
my @moves;
sub move {
    my ($pattern, $to, $status) = @_;
    my $target = quoted($to) =~ s/:([a-z]\w*)/index($pattern, "<p_$1>") < 0 ? $& : "\${p_$1}"/ger;
    return push @fallbacks, "$pattern $target;" if $status eq 200 && $to =~ m{^/};
    return print STDERR " !     the rule for $to is left out: redirects and files of the site are known, without variables\n"
        if $status !~ /^30[12378]$/ || $to =~ /\$\{/;
    $redirects{$status} = 1;
    push @moves, "$pattern " . ($target =~ s/"/"$status/r) . ';';
}
for (grep { !/^\s*(#|$)/ } split /\n/, slurp("$root/_redirects")) {
    my ($from, $to, $status) = m{^\s*(/\S*)\s+(\S+)(?:\s+(\d+)!?)?\s*$} or die "_redirects: `$_` is not FROM TO [STATUS]\n";
    move(pattern($from, '(?<p_splat>.*)'), $to, $status // 301);
}
sub longest_first { sort { length $b <=> length $a or $a cmp $b } keys %{ $_[0] || {} } }
for my $path (longest_first($json{headers})) {
    for my $name (keys %{ $json{headers}{$path} }) {
        die "static.json: `$name` is no name of a header\n" if $name =~ /[^\w-]/;
        push @{ $headers{lc $name} }, pattern($path, '[^/]*') . ' ' . quoted($json{headers}{$path}{$name}) . ';';
    }
}
move(pattern($_, '[^/]*'), $json{redirects}{$_}{url}, $json{redirects}{$_}{status} || 301) for longest_first($json{redirects});
move(pattern($_, '[^/]*'), $json{routes}{$_} =~ s{^/?}{/}r, 200) for longest_first($json{routes});
my $page = $ENV{NGINX_DEFAULT_REQUEST} || (($file{pushstate} // '') eq 'enabled' && 'index.html');
push @fallbacks, 'default ' . quoted($page =~ s{^/?}{/}r) . ';' if $page;
# Without it browsers guess, and show old pages after a deployment. What is unchanged is not sent again.
push @{ $headers{'cache-control'} }, 'default "public, max-age=0, must-revalidate";';

# Redirects are made of the path as it was sent: decoded, it could hold line ends. Files are looked up by the cleaned one.
my @http = ('geo $dollar { default "$"; }', 'map $request_uri $asked { "~^([^?]*)" $1; }', "map \$asked \$move { @moves }", "map \$uri \$fallback { @fallbacks }");
my @server = "root /app/$root;";
for my $name (sort keys %headers) {
    my $variable = '$header' . @http;
    push @http, "map \$asked $variable { @{ $headers{$name} } }";
    push @server, 'add_header ' . ($name =~ s/\b(\w)/\u$1/gr) . " $variable;";
}
push @server, 'if ($http_x_forwarded_proto = http) { return 301 https://$host$request_uri; }' if $json{https_only} || ($file{force_https} // '') eq 'true';
push @server, "if (\$move ~ ^$_(.*)) { return $_ \$1\$is_args\$args; }" for sort keys %redirects;
my $missing = $json{error_page} || '404.html';
push @server, 'error_page 403 404 =404 ' . quoted("/$missing") . ';' if -f "$root/$missing";
spill('.slipway/http.conf', @http);
spill('.slipway/server.conf', @server);
print $root;
