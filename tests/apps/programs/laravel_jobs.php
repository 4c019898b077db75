<?php

// Laravel's queue without the rest of the framework. A worker takes a job by a script, which reserves it for a time.
// It uses phpredis, and Predis for a Sentinel URL, which only that has.

use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Events\Dispatcher;
use Illuminate\Queue\{Capsule\Manager, Worker, WorkerOptions};
use Illuminate\Redis\RedisManager;

error_reporting(E_ALL & ~E_DEPRECATED);
require 'Illuminate/autoload.php';
require 'Predis/autoload.php';

function note(string ...$words): void
{
    file_put_contents(getenv('LEDGER'), preg_replace('/\s+/', ' ', implode(' ', $words)) . "\n", FILE_APPEND);
}

function redis($app): RedisManager
{
    if (getenv('SERVER')) {
        [$host, $port] = explode(':', getenv('SERVER'));
        return new RedisManager($app, 'phpredis', ['default' => ['host' => $host, 'port' => (int) $port]]);
    }
    return new RedisManager($app, 'predis', [
        'default' => array_map(fn ($word) => "tcp://$word", explode(',', getenv('SENTINELS'))),
        'options' => ['replication' => 'sentinel', 'service' => 'mymaster'],
    ]);
}

$work = new class {
    public function fire($job, $data): void
    {
        usleep(10000);
        note('ran', $data['job']);
        $job->delete();
    }
};

$errors = new class implements ExceptionHandler {
    public function report(Throwable $error)
    {
        note('error', get_class($error), $error->getMessage());
    }

    public function shouldReport(Throwable $error)
    {
        return true;
    }

    public function render($request, Throwable $error)
    {
    }

    public function renderForConsole($output, Throwable $error)
    {
    }
};

$queue = new Manager();
$app = $queue->getContainer();
$events = new Dispatcher($app);
$app->instance('work', $work);
$app->instance('redis', redis($app));
$app->instance('events', $events);
$app->instance(Illuminate\Contracts\Events\Dispatcher::class, $events);
// A reserved job returns after 90 s by default, which is too long to wait for.
$queue->addConnection(['driver' => 'redis', 'connection' => 'default', 'queue' => 'default', 'retry_after' => 8]);

if (end($argv) === 'work') {
    $worker = new Worker($queue->getQueueManager(), $events, $errors, fn () => false);
    exit($worker->daemon('default', 'default', new WorkerOptions(sleep: 0.05, maxTries: 3)));
}
while ($job = trim((string) fgets(STDIN))) {
    try {
        $queue->getConnection()->push('work', ['job' => $job]);
        note('accepted', $job);
    } catch (Throwable $error) {
        note('refused', $job, get_class($error), $error->getMessage());
    }
}
