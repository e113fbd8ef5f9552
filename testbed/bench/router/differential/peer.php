<?php

// PHP's built-in server and stream client for the differential test. `differential.rs` describes the contract.

declare(strict_types=1);

function serve(string $path, string $query): void
{
    if ($path === 'echo') {
        echo rawurldecode($query), file_get_contents('php://input');
        return;
    }
    if (is_numeric($path)) {
        http_response_code((int) $path);
        return;
    }
    if ($path === 'cookies') {
        foreach (range(1, 150) as $number) {
            setcookie("c$number", 'v');
        }
    } elseif ($path === 'twice') {
        header('Content-Length: 4');
        header('Content-Length: 4', false);
    }
    echo 'do';
    flush();
    echo 'ne';
}

function request(string $method, string $url, int $size): string
{
    $options = ['method' => $method, 'ignore_errors' => true, 'timeout' => 10, 'header' => 'Content-Type: text/plain'];
    $options['content'] = str_repeat('u', $size);
    $stream = @fopen($url, 'r', false, stream_context_create(['http' => $options]));
    if ($stream === false) {
        return trim(error_get_last()['message'] ?? 'failed');
    }
    $status = explode(' ', stream_get_meta_data($stream)['wrapper_data'][0])[1];
    return $status . ' ' . strlen((string) stream_get_contents($stream));
}

if (PHP_SAPI === 'cli-server') {
    serve(substr(explode('?', $_SERVER['REQUEST_URI'])[0], 1), $_SERVER['QUERY_STRING'] ?? '');
} else {
    while ($line = fgets(STDIN)) {
        [$method, $url, $size] = explode(' ', $line);
        echo request($method, $url, (int) $size), "\n";
    }
}
