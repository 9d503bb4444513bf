/** Backs up one swarm and restores it into a new swarm on another machine. */
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** A script that starts serving only if its secret, config and environment are all correct. */
const SCRIPT = `
  test "$(cat /run/secrets/password)" = battery-staple || exit 4
  test "$(cat /etc/app.conf)" = blue || exit 5
  test "$WORD" = horse || exit 6
  exec serve`

test.serial(
  'a backup holds services and their dependencies, and only its key decrypts it',
  async (t) => {
    await using swarm = new TestSwarm(2, 99, [{}, {}])
    await swarm.start()
    const [old, fresh] = [swarm.node(0), swarm.node(1)]
    for (const node of [old, fresh]) {
      await skeinOk(node, 'swarm', 'init')
      await swarm.loadImage(node)
    }
    const file = join(swarm.directory, 'file')
    writeFileSync(file, 'battery-staple')
    await skeinOk(old, 'secret', 'create', 'password', file)
    writeFileSync(file, 'blue')
    await skeinOk(old, 'config', 'create', 'colors', file)
    await skeinOk(fresh, 'config', 'create', 'colors', file)
    await skeinOk(old, 'network', 'create', '--driver', 'overlay', 'inner')
    const names = ['--secret', 'password', '--config', 'source=colors,target=/etc/app.conf']
    await skeinOk(
      old,
      ...['service', 'create', '--detach', '--name', 'app', '--network', 'inner'],
      ...['--env', 'WORD=horse', ...names, IMAGE, 'sh', '-c', SCRIPT],
    )
    const backup = join(swarm.directory, 'swarm.backup')
    const key = await skeinOk(old, 'swarm', 'backup', '--quiet', backup)
    t.false(/battery|horse|password|app/.test(readFileSync(backup, 'latin1')))

    const restore = (input: string) =>
      spawnSync(SKEIN, ['--host', `unix://${fresh.socket}`, 'swarm', 'restore', backup], {
        ...{ input, encoding: 'utf8', timeout: 60_000 },
      })
    t.regex(restore('wrong').stderr, /cannot decrypt the backup: the key is wrong/)
    const { status, stdout, stderr } = restore(key)
    t.is(status, 0, stderr)
    t.is(stdout, 'network inner\nsecret password\nservice app\n')
    t.regex(stderr, /config colors: already exists/)
    await swarm.untilRunning(fresh, 1)
    t.is(restore(key).stdout, '', 'a second restore must create nothing')
    t.regex((await skein(fresh, 'service', 'ls')).stdout, /app +replicated +1\/1/)
  },
)

testRequiring('root', 'mounts').serial(
  'after all managers are lost, services recover their data and completed jobs do not rerun',
  async (t) => {
    await using swarm = new TestSwarm(3, 99)
    await swarm.start()
    const [lost, survivor, fresh] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const file = (name: string): string => join(swarm.directory, name)
    await skeinOk(lost, 'swarm', 'init')
    await swarm.loadImage()
    await swarm.join(survivor, 'worker')
    for (const [name, node] of [
      ['db', 'n1'],
      ['cache', 'n2'],
    ] as const) {
      await skeinOk(
        lost,
        ...['service', 'create', '--detach', '--name', name, '--stop-signal', 'KILL'],
        ...['--mount', `src=${name},dst=/data`, '--constraint', `node.hostname==${node}`],
        ...[IMAGE, 'sh', '-c', 'echo start >>/data/log; exec sleep 1000'],
      )
    }
    const job = ['--name', 'migrate', '--mode', 'replicated-job', IMAGE, 'true']
    await skeinOk(lost, 'service', 'create', '--quiet', ...job)
    const untilLog = (daemon: typeof lost, name: string, text: string) =>
      until(`the log of ${name}`, async () => {
        return (await skein(daemon, 'exec', `${name}.1`, 'cat', '/data/log')).stdout === text
      })
    for (const name of ['db', 'cache']) await untilLog(lost, name, 'start\n')
    // From here on, only the recorded volume location keeps each service on the node with its data.
    const monitor = ['--quiet', '--update-monitor', '1ms']
    await skeinOk(
      lost,
      'service',
      'update',
      ...monitor,
      '--constraint-rm',
      'node.hostname==n1',
      'db',
    )
    await skeinOk(
      lost,
      'service',
      'update',
      ...monitor,
      '--constraint-rm',
      'node.hostname==n2',
      'cache',
    )
    const readLog = async (name: string): Promise<string> =>
      (await skein(lost, 'exec', `${name}.1`, 'cat', '/data/log')).stdout
    const before = { db: await readLog('db'), cache: await readLog('cache') }
    await skeinOk(lost, 'volume', 'backup', '--output', file('db.tar'), 'db')
    const input = await skeinOk(lost, 'swarm', 'backup', '--quiet', file('swarm.backup'))
    await swarm.cutPower(lost)

    await skeinOk(fresh, 'swarm', 'init')
    await swarm.loadImage(fresh)
    const args = ['--host', `unix://${fresh.socket}`, 'swarm', 'restore', file('swarm.backup')]
    const { status, stderr } = spawnSync(SKEIN, args, { input, encoding: 'utf8' })
    t.is(status, 0, stderr)
    t.regex(stderr, /service db: restored from a backup and waiting for volume db on n1; /)
    t.regex(stderr, /service migrate: this job is not run again/)
    t.regex(await skeinOk(fresh, 'status'), /db 0\/1: restored .*\n.*skein service resume db/)
    const prematureResume = await skein(fresh, 'service', 'resume', 'cache')
    t.regex(prematureResume.stderr, /node n2 is not in this swarm; join it/)

    await skeinOk(survivor, 'swarm', 'leave')
    const token = await skeinOk(fresh, 'swarm', 'join-token', '--quiet', 'worker')
    await skeinOk(survivor, 'swarm', 'join', '--token', token, fresh.options.listenAddress)
    await swarm.untilReady(fresh, 2)
    await skeinOk(fresh, 'volume', 'restore', '--input', file('db.tar'), 'db')
    await skeinOk(fresh, 'service', 'resume', '--detach', '--node', 'n3', 'db')
    await skeinOk(fresh, 'service', 'resume', 'cache')
    await untilLog(fresh, 'db', `${before.db}start\n`)
    await untilLog(fresh, 'cache', `${before.cache}start\n`)
    t.is((await swarm.tasks(fresh)).length, 2, 'the job must not have a task')
    t.regex(await skeinOk(fresh, 'service', 'ls'), /migrate .*1\/1 completed/)
  },
)
