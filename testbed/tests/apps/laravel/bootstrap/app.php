<?php
use Illuminate\{Contracts, Foundation};

require __DIR__.'/../vendor/autoload.php';

$app = new Foundation\Application(dirname(__DIR__));
foreach (['Http\Kernel', 'Console\Kernel'] as $kernel) {
    $app->singleton("Illuminate\\Contracts\\$kernel", "Illuminate\\Foundation\\$kernel");
}
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
// The encryption fails without a valid key.
$show = fn (int $id) => decrypt(encrypt(app('db')->table('posts')->find($id)->title));
$app->booted(fn () => $app['router']->get('/posts/{id}', $show));
return $app;
