/** Who can read and change what (docs/reference/security.md), with real daemons and clients. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { filesWith } from '../harness/disk-search.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PASSWORD = 'correct-horse-battery-staple'
const SECRET = 'content-of-a-secret'

test.serial('a password or secret of a service is on no disk', async (t) => {
  await using swarm = new TestSwarm(4, 95)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const create = ['service', 'create', '--detach', '--name', 'web', '--constraint']
  const env = ['--env', `PASSWORD=${PASSWORD}`, '--secret', 'db']
  const file = join(swarm.directory, 'content')
  writeFileSync(file, SECRET)
  await skeinOk(second, 'secret', 'create', 'db', file)
  await skeinOk(second, ...create, 'node.hostname==n3', ...env, IMAGE)
  await swarm.untilRunning(first, 1)
  const [pid] = swarm.containerPids([third])
  t.true(environmentOf(pid).includes(`PASSWORD=${PASSWORD}`))
  // Its task may fail where nothing can be mounted; its node has been told of it.
  const volume = `type=volume,src=nas,dst=/nas,volume-opt=type=tmpfs,volume-opt=device=${PASSWORD}`
  const once = ['--restart-condition', 'none', '--mount', volume]
  const onThird = ['--constraint', 'node.hostname==n3']
  await skeinOk(
    second,
    'service',
    'create',
    '--detach',
    '--name',
    'nas',
    ...onThird,
    ...once,
    IMAGE,
  )
  await skeinOk(third, 'volume', 'create', '-o', 'type=tmpfs', '-o', `device=${PASSWORD}`, 'own')
  await until('its node to have begun', async () => {
    const begun = (await swarm.tasks(first)).filter(({ Status }) => {
      return !['new', 'pending', 'assigned', 'accepted'].includes(Status.State)
    })
    return begun.length === 2
  })
  for (const manager of [first, second]) {
    t.true((await skeinOk(manager, 'service', 'inspect', 'web')).includes(PASSWORD))
    t.true((await skeinOk(manager, 'service', 'inspect', 'nas')).includes(PASSWORD))
    const shown = JSON.parse(await skeinOk(manager, 'secret', 'inspect', 'db')) as object[]
    t.deepEqual(
      shown.map((one) => 'Spec' in one && one.Spec),
      [{ Name: 'db', Labels: {} }],
    )
  }
  for (const node of swarm.daemons) {
    const log = readFileSync(node.logPath, 'utf8')
    for (const text of [PASSWORD, SECRET, Buffer.from(SECRET).toString('base64')]) {
      t.deepEqual(filesWith(text, node.dataDirectory), [], node.options.name)
      t.false(log.includes(text))
    }
  }

  // A former manager has no key for what comes later; the others go on.
  await skeinOk(first, 'node', 'demote', 'n2')
  await until('the new data key', async () => {
    const { stderr } = await skein(second, 'service', 'inspect', 'web')
    return stderr.includes('not a swarm manager') || stderr.includes('worker')
  })
  const hasLater = async (): Promise<boolean> => {
    await Promise.resolve()
    return swarm.containerPids([third]).some((one) => environmentOf(one).includes('LATER='))
  }
  await skeinOk(first, 'service', 'update', '--detach', '--env-add', `LATER=${PASSWORD}-2`, 'web')
  const shown = await skeinOk(first, 'service', 'inspect', 'web')
  t.true(shown.includes(`LATER=${PASSWORD}-2`) && shown.includes(`PASSWORD=${PASSWORD}`))
  await until('the new task', hasLater)
  t.deepEqual(filesWith(PASSWORD, second.dataDirectory), [])

  // After a power cut a worker alone has what its tasks need.
  await swarm.cutPower(third)
  await first.kill('SIGKILL')
  await third.start()
  await until('its task to run again', hasLater)
})

test.serial(
  'a stolen manager is out in one step, and who was away meanwhile comes back',
  async (t) => {
    await using swarm = new TestSwarm(5, 95)
    await swarm.start()
    await swarm.form(3)
    const [first, second, stolen, away, late] = [0, 1, 2, 3, 4].map((index) => swarm.node(index))
    if (!first || !second || !stolen || !away || !late) throw new Error('five nodes')
    await skeinOk(late, 'swarm', 'leave')
    await skeinOk(first, 'service', 'create', '--detach', '--name', 'web', '--env', 'KEY=1', IMAGE)
    const root = await skeinOk(first, 'swarm', 'ca')
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    await away.kill()

    const itself = await skein(first, 'node', 'revoke', 'n1')
    t.regex(itself.stderr, /is this node itself/)
    const said = await skeinOk(second, 'node', 'revoke', 'n3')
    t.regex(
      said,
      /n3 was removed from the swarm\. Replaced the root key.*\n.*variables.*\n +web: KEY/,
    )
    await until('the stolen node to know', async () => {
      return (await skeinOk(stolen, 'info')).includes('Swarm: inactive')
    })
    t.not(await skeinOk(first, 'swarm', 'ca'), root)
    t.true((await skeinOk(second, 'service', 'inspect', 'web')).includes('KEY=1'))
    const address = first.options.listenAddress
    const refused = await skein(late, 'swarm', 'join', '--token', token, address)
    t.regex(refused.stderr, /join token/)
    await swarm.join(late, 'manager')

    const again = await skeinOk(first, 'swarm', 'ca', '--rotate')
    t.regex(again, /BEGIN PUBLIC KEY/)
    await away.start()
    await until('all to be ready', async () => {
      const nodes = await swarm.nodes(late)
      const ready = nodes.filter((node) => node.Status.State === 'ready')
      return ready.length === 4 && ready.some((node) => node.Status.Addr === '127.95.0.4')
    })
  },
)

test.serial(
  'a locked manager needs its key after a restart, and its containers do not',
  async (t) => {
    const place = mkdtempSync(join(tmpdir(), 'skein-stick-'))
    t.teardown(() => rmSync(place, { recursive: true }))
    const stick = join(place, 'key.txt')
    await using swarm = new TestSwarm(2, 95, [{}, { env: { SKEIN_UNLOCK_KEY_FILE: stick } }])
    const [first, second] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await skeinOk(
      first,
      'service',
      'create',
      '--detach',
      '--mode',
      'global',
      '--env',
      'KEY=1',
      IMAGE,
    )
    await swarm.untilRunning(first, 2)
    const pids = swarm.containerPids()
    const file = (node = first): Buffer => readFileSync(join(node.dataDirectory, 'swarm/node.key'))
    const open = file()
    const told = await skeinOk(first, 'swarm', 'update', '--autolock')
    const key = await skeinOk(second, 'swarm', 'unlock-key', '--quiet')
    t.true(told.includes(key))
    await until('both to lock themselves', async () => {
      return Promise.resolve([first, second].every((node) => file(node).length > open.length))
    })
    t.false(file().includes(open))

    await Promise.all([first, second].map((node) => node.kill()))
    await Promise.all([first, second].map((node) => node.start()))
    t.regex(await skeinOk(first, 'info'), /Swarm: locked/)
    t.regex(
      (await skein(first, 'service', 'ls')).stderr,
      /needs to be unlocked before it can be used/,
    )
    t.deepEqual(swarm.containerPids(), pids, 'they run on')
    const unlock = (text: string) => {
      return run('sh', [
        '-c',
        'printf %s "$1" | "$0" --host "unix://$2" swarm unlock',
        SKEIN,
        text,
        first.socket,
      ])
    }
    t.regex((await unlock('SWMKEY-1-x')).stderr, /must have the form/)
    t.regex((await unlock(key.replace(/.{4}$/, 'AAAA'))).stderr, /invalid key provided/)
    t.is((await unlock(key)).code, 0)
    // The other one finds its key as soon as somebody puts it there, from whatever editor.
    writeFileSync(stick, Buffer.from(`\uFEFF${key}\r\n`, 'utf16le'))
    await swarm.untilReady(first, 2)
    await swarm.untilRunning(second, 2)
    t.deepEqual(swarm.containerPids(), pids)
    await skeinOk(first, 'swarm', 'update', '--autolock=false')
    await until('the key to be open again', () => Promise.resolve(file().equals(open)))
  },
)

/** What a process was started with; nothing when it is gone. */
function environmentOf(pid: number | undefined): string {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'utf8')
  } catch {
    return ''
  }
}
