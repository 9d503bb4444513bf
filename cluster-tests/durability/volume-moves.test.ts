/** Checks with real daemons that a volume follows a drain, and that its copy outlives its node. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { DrainJson } from '../../src/api/nodes/drain-json.ts'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const dataTest = testRequiring('root', 'mounts').serial

/** Logs its start and its clean end, so that a missing final copy would show. */
const SCRIPT = `trap 'echo stop >>/data/log; exit' TERM; echo start >>/data/log; sleep 1000 & wait`

dataTest('a volume follows a drain, and its copy replaces it when its node is lost', async (t) => {
  await using swarm = new TestSwarm(2, 198)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const ok = (...args: readonly string[]): Promise<string> => skeinOk(manager, ...args)
  const untilOutput = (pattern: RegExp, ...args: readonly string[]): Promise<boolean> =>
    until(`${args.join(' ')} to show ${pattern}`, async () => {
      return pattern.test((await skein(manager, ...args)).stdout)
    })
  const untilLog = (pattern: RegExp) => untilOutput(pattern, 'exec', 'db.1', 'cat', '/data/log')
  const create = ['service', 'create', '-d', '--name', 'db', '--mount', 'src=db,dst=/data']
  const invalid = await skein(manager, ...create, '--label', 'skein.volumes.copy=61 * * * *', IMAGE)
  t.regex(invalid.stderr, /label skein\.volumes\.copy "61 \* \* \* \*" is invalid/)
  await ok('node', 'update', '--availability', 'pause', 'n2')
  await ok(...create, '--label', 'skein.volumes=move', IMAGE, 'sh', '-c', SCRIPT)
  await untilLog(/^start\n$/)
  await ok('node', 'update', '--availability', 'active', 'n2')

  const drain = ['node', 'update', '--availability', 'drain', 'n1']
  t.regex(
    (await skein(manager, ...drain, '--dry-run')).stdout,
    /db\.1 from n1 to n2, with volume db$/m,
  )
  await ok(...drain)
  await until('the drain to finish', async () => {
    const node = (await api(manager.socket, 'GET', '/nodes/n1')) as { SkeinDrain: DrainJson }
    return node.SkeinDrain.Done
  })
  await untilLog(/^start\nstop\nstart\n$/)

  await ok('service', 'update', '-d', '--label-add', 'skein.volumes.copy=@yearly', 'db')
  await untilOutput(/db at risk: cannot copy volume db from n2: no suitable node/, 'status')
  await ok('node', 'update', '--availability', 'active', 'n1')
  await ok('volume', 'copy', 'db', '--from', 'n2', '--to', 'n1')
  t.regex(await ok('explain', 'db'), /the copy of volume db on node n1 from .* is \w+ old/)
  t.notRegex(await ok('status'), /cannot copy/)

  await ok('swarm', 'update', '--dispatcher-heartbeat', '1s')
  await swarm.cutPower(worker)
  const notice = /started on a copy from .*, which was \w+ old; the original data is on node n2/
  await untilOutput(notice, 'status')
  await untilLog(/^start\nstop\nstart\nstart\n$/)
  t.regex(await ok('service', 'ps', '--no-trunc', 'db'), notice)

  await ok('swarm', 'update', '--dispatcher-heartbeat', '5s')
  await worker.start()
  await untilOutput(/earlier data was set aside on node n2 \(volume db-kept-/, 'status')
  t.regex(await skeinOk(worker, 'volume', 'ls', '-q'), /^db\ndb-kept-\S+$/)
})
