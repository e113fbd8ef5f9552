<?php
// Prints an alternative of a regular expression for each SQLite database below the working directory, whatever its name is.

// nginx limits the length of an expression.
const BYTES_MAX = 3000;

$is_searched = fn ($file) => !$file->isLink() && !in_array($file->getFilename(), ['vendor', 'node_modules', '.git']);
$top = new RecursiveDirectoryIterator('.', FilesystemIterator::SKIP_DOTS);
$files = new RecursiveIteratorIterator(
    new RecursiveCallbackFilterIterator($top, $is_searched),
    RecursiveIteratorIterator::LEAVES_ONLY,
    RecursiveIteratorIterator::CATCH_GET_CHILD
);
$expression = '';
foreach ($files as $path => $file) {
    // A database consists of whole pages.
    if (!$file->isFile() || $file->getSize() % 512 != 0 || @file_get_contents($path, false, null, 0, 16) !== "SQLite format 3\0") {
        continue;
    }
    $escape = fn ($match) => sprintf('\x%02x', ord($match[0]));
    $alternative = '|' . preg_replace_callback('#[^A-Za-z0-9/_]#', $escape, substr($path, 1));
    if (strlen($expression . $alternative) <= BYTES_MAX) {
        $expression .= $alternative;
    }
}
echo $expression;
