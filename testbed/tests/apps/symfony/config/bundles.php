<?php
// As in a new app, the development environment needs a package that production does not install.
return [
    'Symfony\Bundle\FrameworkBundle\FrameworkBundle' => ['all' => true],
    'Symfony\Bundle\MakerBundle\MakerBundle' => ['dev' => true],
];
