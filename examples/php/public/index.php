<?php
require __DIR__ . '/../vendor/autoload.php';

header('Content-Type: text/plain');
echo 'Hello from PHP, job ' . getenv('SLIPWAY_JOB') . "\n";
