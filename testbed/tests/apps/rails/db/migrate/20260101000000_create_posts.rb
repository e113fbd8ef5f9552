class CreatePosts < ActiveRecord::Migration[7.2]
  def up
    create_table(:posts) { |table| table.string :title }
    execute "insert into posts (title) values ('first post')"
  end
end
