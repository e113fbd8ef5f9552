<?php
namespace App;

use Doctrine\DBAL\{DriverManager, Tools\DsnParser};
use Symfony\Component\HttpFoundation\Response;

class Kernel extends \Symfony\Component\HttpKernel\Kernel
{
    use \Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;

    public function post(int $id): Response
    {
        $database = DriverManager::getConnection((new DsnParser(['postgresql' => 'pdo_pgsql']))->parse(getenv('DATABASE_URL')));
        $title = $database->fetchOne('select title from posts where id = ?', [$id]);
        $secret = strlen($this->container->getParameter('kernel.secret'));
        return new Response("$title in $this->environment, with a secret of $secret");
    }
}
