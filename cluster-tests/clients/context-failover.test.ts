/** A laptop whose context outlives its managers, with real daemons, `ssh` and sshd. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { Visitor } from '../../src/features/dashboard/server/testing/visitor.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { Laptop } from '../harness/ssh-hosts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'sshd')

/** Writes the files that `machine init` and `machine add` of release 0.3.0 left. */
async function saveOldFiles(laptop: Laptop): Promise<void> {
  const machines = await Promise.all(
    laptop.hosts.map(async ({ daemon, url }) => {
      const nodeId = await skeinOk(daemon, 'info', '--format', '{{.Swarm.NodeID}}')
      return { nodeId, name: daemon.options.name, host: url }
    }),
  )
  laptop.save('machines.json', { machines })
  const site = { host: laptop.host(0).url, description: '' }
  laptop.save('contexts.json', { current: 'site', contexts: { site } })
}

function writes(laptop: Laptop): string[] {
  return laptop.hosts.flatMap(({ requests }) => requests.filter((line) => !line.startsWith('GET')))
}

/** Makes the next command start with the first host again. */
function forgetFailures(laptop: Laptop): void {
  rmSync(join(laptop.directory, 'skein/managers.json'))
}

test.serial('a laptop keeps working after its first manager dies during a write', async (t) => {
  await using swarm = new TestSwarm(3, 152)
  await swarm.start()
  await swarm.form(3)
  await using laptop = new Laptop(swarm)
  await Promise.all([laptop.start(), saveOldFiles(laptop)])

  laptop.host(0).dieAfter = /^POST .*\/networks\/create/
  const cut = await laptop.type('network create front')
  t.is(cut.code, 1)
  t.regex(cut.stderr, /^lost the connection to ssh:\/\/root@n1 .*\nThe request may have taken eff/)
  t.is(writes(laptop).length, 1)
  await swarm.cutPower(swarm.node(0))
  await swarm.leader(swarm.daemons.slice(1))

  const next = await laptop.type('network create back')
  t.is(next.code, 0)
  t.regex(next.stderr, /^Using the manager \S+@n[23], because \S+@n1 is .*: Connection refused\n$/)
  const list = await laptop.type('network ls --format {{.Name}}')
  t.regex(list.stdout, /^back\n[^]*^front$/m)
  t.regex(list.stderr, /^Using the manager .* a short while ago: Connection refused\n$/)

  const leave = await laptop.type('swarm leave --force')
  t.is(leave.code, 1)
  t.regex(leave.stderr, /acts on one machine.*skein -H ssh:\/\/root@n[23] swarm leave/)
  t.is(writes(laptop).length, 2)
})

test.serial('a context passes over hosts that cannot serve its swarm (long)', async (t) => {
  await using swarm = new TestSwarm(3, 152)
  const [first, outsider, last] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  await swarm.start()
  await Promise.all([skeinOk(first, 'swarm', 'init'), skeinOk(outsider, 'swarm', 'init')])
  await swarm.join(last, 'manager')
  await using laptop = new Laptop(swarm)
  await Promise.all([laptop.start(), saveOldFiles(laptop)])
  const expectLast = async (reason: RegExp): Promise<void> => {
    const { code, stdout, stderr } = await laptop.type('node ls --format {{.Hostname}}')
    t.deepEqual([code, stdout], [0, 'n1\nn3\n'], stderr)
    t.regex(stderr, /^Using the manager ssh:\/\/root@n3, because/m)
    t.regex(stderr, reason)
  }

  {
    // The context has never been used, so only the first host's node ID identifies the swarm.
    using silent = await laptop.host(0).fallSilent()
    await expectLast(/timed out/)
    await expectLast(/a short while ago/)
    t.is(silent.connections.length, 1)
  }
  await laptop.host(0).start()
  forgetFailures(laptop)
  t.like(await laptop.type('node ls -q'), { code: 0, stderr: '' })

  const known = join(laptop.directory, 'known')
  const keys = readFileSync(known, 'utf8')
  const otherKey = readFileSync(join(laptop.directory, 'user.pub'), 'utf8')
  writeFileSync(known, keys.replace(/ .*\n/, ` ${otherKey}`))
  await expectLast(/IDENTIFICATION HAS CHANGED[^]*unavailable: Host key verification failed/)
  writeFileSync(known, keys)

  const hosts = '--host ssh://root@n1 --host ssh://root@n2,ssh://root@n3'
  await laptop.type(`context update site ${hosts}`)
  forgetFailures(laptop)
  await skeinOk(last, 'node', 'demote', 'n1')
  await until('the demotion', async () => (await skeinOk(first, 'info')).includes('Manager: false'))
  await expectLast(/it is not a manager/)
  await skeinOk(last, 'network', 'create', '--scope', 'local', 'lan')
  t.regex(
    (await laptop.type('network rm lan')).stderr,
    /"lan" is local to (ssh:\/\/root@n3).*: skein -H \1 network rm lan$/m,
  )

  forgetFailures(laptop)
  first.signal('SIGSTOP')
  await expectLast(/its daemon does not answer/)
  first.signal('SIGCONT')

  await skeinOk(first, 'swarm', 'leave')
  await skeinOk(first, 'swarm', 'init')
  forgetFailures(laptop)
  await expectLast(/it belongs to another swarm/)

  await laptop.host(0).stop()
  await laptop.type('context create other --host ssh://root@n1 --host ssh://nobody@n2')
  t.regex((await laptop.type('-c other node ls')).stderr, /nobody@n2: .*Permission denied/)
  await laptop.host(2).stop()
  const { code, stderr } = await laptop.type('network create back')
  t.is(code, 1)
  t.regex(stderr, /^Cannot connect to any manager of context "site":\n/)
  t.regex(stderr, /@n1: Connection refused\n/)
  t.regex(stderr, /@n2: it belongs to another swarm\n/)
  t.regex(stderr, /@n3: Connection refused\n/)
  t.deepEqual(writes(laptop), [])
})

test.serial('waits and the dashboard move on from a manager that dies (long)', async (t) => {
  await using swarm = new TestSwarm(3, 152)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage(swarm.node(1))
  await using laptop = new Laptop(swarm)
  await Promise.all([laptop.start(), saveOldFiles(laptop)])
  const ui = spawn(SKEIN, ['ui'], { env: { ...process.env, ...laptop.env } })
  t.teardown(() => void ui.kill('SIGKILL'))
  const visitor = await Visitor.signedIn(String(await once(ui.stdout, 'data')))

  laptop.host(0).dieAfter = /^GET .*\/tasks/
  const created = await laptop.type(`service create --name web ${IMAGE}`)
  t.is(created.code, 0, created.stderr)
  t.regex(created.stdout, /converged/)
  t.regex(created.stderr, /^Using the manager/m)
  t.is(writes(laptop).filter((line) => line.includes('/services/create')).length, 1)
  t.like(await visitor.get('/api/services/web'), { status: 200 })
})

test.serial('a manager that is locked or has no leader is passed over (long)', async (t) => {
  using hosts = new TestHosts('skctx', '172.31.153', 3)
  await using swarm = new HostSwarm(hosts)
  await swarm.start()
  await swarm.form(3)
  await using laptop = new Laptop(swarm)
  await Promise.all([laptop.start(), saveOldFiles(laptop)])
  t.like(await laptop.type('swarm update --autolock'), { code: 0 })
  const key = await skeinOk(swarm.node(0), 'swarm', 'unlock-key', '-q')
  await swarm.node(0).restart()
  await swarm.leader(swarm.daemons.slice(1))
  const locked = await laptop.type('network create front')
  t.is(locked.code, 0)
  t.regex(locked.stderr, /n1 is unavailable: it is locked/)
  // Unlocking is meant for the context's own host.
  const unlock = ['-c', 'echo "$1" | "$0" swarm unlock', SKEIN, key]
  t.like(await run('sh', unlock, { env: laptop.env }), { code: 0, stderr: '' })
  await swarm.untilReady(swarm.node(0), 3)

  hosts.setLink(0, 'down')
  await until('the first manager to lose its leader', async () => {
    const nodes = await swarm.nodes(swarm.node(0))
    return nodes.every(({ ManagerStatus }) => ManagerStatus?.Leader !== true)
  })
  await swarm.leader(swarm.daemons.slice(1))
  forgetFailures(laptop)
  const cutOff = await laptop.type('network create back')
  t.is(cutOff.code, 0)
  t.regex(
    cutOff.stderr,
    /manager ssh:\/\/root@n[23], because .*n1 is unavailable: it has no leader/,
  )
})
