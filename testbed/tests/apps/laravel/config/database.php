<?php
// The variables and the default are those of Laravel 11 and later.
return [
    'default' => env('DB_CONNECTION', 'sqlite'),
    'migrations' => 'migrations',
    'connections' => [
        'sqlite' => ['driver' => 'sqlite', 'url' => env('DB_URL'), 'database' => database_path('database.sqlite')],
        'pgsql' => ['driver' => 'pgsql', 'url' => env('DB_URL'), 'search_path' => 'public'],
    ],
];
