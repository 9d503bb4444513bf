/**
 * Tests nodes without a working container runtime, where tasks run only if the operator allows it.
 */
import { testUnless } from '../../src/base/testing/needs.ts'
import { SKEIN, skein, skeinOk, until, type Program } from '../../scripts/daemon-process.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** The daemon with its default flags. */
const withDefaults: Program = { command: [SKEIN], flags: [] }
const withChroot: Program = { command: [SKEIN], flags: ['--isolation', 'chroot'] }

/** Runs a command as root with crun and runc hidden. */
const HIDE_RUNTIMES_SCRIPT = `for tool in crun runc; do
  for dir in /usr/bin /usr/sbin /usr/local/bin /usr/local/sbin; do
    [ ! -e "$dir/$tool" ] || mount --bind /dev/null "$dir/$tool"
  done
done
exec "$@"`
const wrapper = ['unshare', '--mount', 'sh', '-c', HIDE_RUNTIMES_SCRIPT, 'sh']

const oldRelease = earlierRelease('0.1.0')
const missingRoot =
  process.getuid?.() === 0 ? undefined : { need: 'root', reason: 'this process is not root' }
const rootTest = testUnless(missingRoot).serial
const upgradeTest = testUnless(
  missingRoot ?? ('need' in oldRelease ? oldRelease : undefined),
).serial
const create = ['service', 'create', '--detach', '--name']

rootTest(
  'a node without a container runtime accepts no tasks until its operator allows it',
  async (t) => {
    await using swarm = new TestSwarm(1, 93, [{ wrapper, program: withDefaults }])
    const node = swarm.node(0)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    await skeinOk(node, ...create, 'web', IMAGE)
    const advice = /install crun and conmon there, or allow .*'skein daemon --isolation chroot'/
    await until('the task to report why it is pending', async () => {
      return advice.test(await skeinOk(node, 'service', 'ps', '--no-trunc', 'web'))
    })
    const nodes = await skein(node, 'node', 'ls')
    t.regex(
      nodes.stderr,
      /^WARNING: n1 accepts no tasks.*skein daemon --isolation chroot.*crun is not/,
    )
    t.is((await skein(node, 'node', 'ls', '--quiet')).stderr, '')

    await node.restart(withChroot)
    await swarm.untilRunning(node, 1)
    t.is((await skein(node, 'node', 'ls')).stderr, '')
  },
)

upgradeTest(
  'services that 0.1.0 ran without containers keep running after the upgrade (long)',
  async (t) => {
    if ('need' in oldRelease) return
    await using swarm = new TestSwarm(1, 94, [{ wrapper, program: oldRelease }])
    const node = swarm.node(0)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    await skeinOk(node, ...create, 'web', '--restart-delay', '0s', IMAGE)
    const [before] = await swarm.untilRunning(node, 1)

    await node.restart(withDefaults)
    await until('a warning', async () => {
      return /n1 accepts no new services, and runs those from/.test(
        (await skein(node, 'node', 'ls')).stderr,
      )
    })
    const [adopted] = await swarm.untilRunning(node, 1)
    t.is(adopted?.ID, before?.ID)
    t.is(adopted?.Status.ContainerStatus?.PID, before?.Status.ContainerStatus?.PID)

    process.kill(adopted?.Status.ContainerStatus?.PID ?? 0, 'SIGKILL')
    await until('the task to be restarted', async () => {
      const [next] = await swarm.running(node)
      return next !== undefined && next.ID !== adopted?.ID
    })
    await skeinOk(
      node,
      'service',
      'update',
      '--detach',
      '--env-add',
      'A=1',
      '--replicas',
      '2',
      'web',
    )
    await swarm.untilRunning(node, 2)
    await skeinOk(node, ...create, 'new', IMAGE)
    await until('the new service to be pending', async () => {
      return /cannot run containers/.test(await skeinOk(node, 'service', 'ps', '--no-trunc', 'new'))
    })
  },
)
