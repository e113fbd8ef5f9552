<?php
$kernel = require __DIR__.'/../config/boot.php';
$kernel->handle(Symfony\Component\HttpFoundation\Request::createFromGlobals())->send();
