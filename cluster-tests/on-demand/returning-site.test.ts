/** Cuts off the two workers of a site, and lets the one without the data return first. */
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE } from '../harness/swarm.ts'

/** Fails on the node that `BREAKS_ON` names. */
const SCRIPT = '[ "$BREAKS_ON" = "$NODE" ] && exit 1; trap exit TERM; sleep 1000 & wait'
const AT_SITE = ['--constraint', 'node.role==worker']

testRequiring('namespaces').serial(
  'a site whose nodes return apart keeps its processes, and survives a bad update (long)',
  async (t) => {
    using hosts = new TestHosts('sksit', '172.31.119', 3)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const manager = swarm.node(0)
    const ok = (...args: string[]): Promise<string> => skeinOk(manager, ...args)
    const untilOutput = (pattern: RegExp, ...args: string[]) =>
      until(`${args.join(' ')} to show ${pattern}`, async () =>
        pattern.test((await skein(manager, ...args)).stdout),
      )
    const create = (name: string, ...flags: string[]): Promise<string> => {
      const common = ['-d', '--name', name, '-e', 'NODE={{.Node.Hostname}}', '-e', 'BREAKS_ON=none']
      return ok('service', 'create', ...common, ...flags, IMAGE, 'sh', '-c', SCRIPT)
    }
    const settingsOn = async (hostname: string): Promise<string> => {
      const nodeId = (await ok('node', 'inspect', '--format', '{{.ID}}', hostname)).trim()
      const task = (await runningTasks(manager, 'agent')).find(({ NodeID }) => NodeID === nodeId)
      if (task === undefined) return ''
      return (await skein(manager, 'exec', task.ID, 'sh', '-c', 'echo $BREAKS_ON')).stdout.trim()
    }
    const siteTasks = async () =>
      (await Promise.all(['db', 'files', 'web'].map((name) => runningTasks(manager, name)))).flat()

    await ok('node', 'update', '--availability', 'pause', 'n3')
    await create('db', ...AT_SITE, '--mount', 'src=db,dst=/data')
    await create('files', ...AT_SITE, '--mount', 'src=files,dst=/data')
    await create('web', ...AT_SITE)
    await swarm.untilRunning(manager, 3)
    await ok('node', 'update', '--availability', 'active', 'n3')
    await ok('service', 'update', '-d', '--label-add', 'skein.volumes.copy=@yearly', 'db')
    await create('agent', '--mode', 'global', '--update-failure-action', 'rollback')
    await swarm.untilRunning(manager, 6)
    await untilOutput(/the copy of volume db on node n3/, 'explain', 'db')
    const before = await siteTasks()
    const pids = swarm.containerPids([swarm.node(1)])

    for (const index of [1, 2]) hosts.setLink(index, 'down')
    await untilOutput(/Down[^]*Down/, 'node', 'ls')
    await ok('service', 'update', '--env-add', 'BREAKS_ON=n9', 'agent')
    const update = await skein(manager, 'service', 'update', '--env-add', 'BREAKS_ON=n3', 'agent')
    t.is(update.code, 0)
    t.regex(update.stderr, /WARNING: agent: not yet updated on n2 and n3/)
    t.regex(await ok('service', 'inspect', '--pretty', 'agent'), /completed; not yet updated on n2/)

    hosts.setLink(2, 'up')
    for (const name of ['db', 'files', 'web'])
      await untilOutput(/waiting up to (5|60) minutes for node n2/, 'explain', name)
    await untilOutput(/late update of node n3 paused/, 'status')
    await until('n3 to run its old version', async () => (await settingsOn('n3')) === 'none')
    t.log((await skein(manager, 'status')).stdout)

    hosts.setLink(1, 'up')
    await swarm.untilReady(manager, 3)
    await until('the successors to be dropped', async () => {
      return (await swarm.tasks(manager)).every(({ Status }) => Status.State !== 'pending')
    })
    // Once n2 runs a task that was created later, it has acted on everything that it missed.
    await create('probe', '--constraint', 'node.hostname==n2')
    await swarm.untilRunning(manager, 7)
    t.deepEqual(
      (await siteTasks()).map(({ ID }) => ID),
      before.map(({ ID }) => ID),
    )
    t.is(pids.length, 4)
    for (const pid of pids) t.notThrows(() => process.kill(pid, 0))
    t.deepEqual(await Promise.all(['n1', 'n2', 'n3'].map(settingsOn)), ['n3', 'none', 'none'])
  },
)
