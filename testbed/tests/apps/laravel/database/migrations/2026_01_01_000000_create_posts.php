<?php
return new class extends Illuminate\Database\Migrations\Migration {
    public function up(): void
    {
        app('db')->statement("create table posts as select 1 as id, 'first post' as title");
    }
};
