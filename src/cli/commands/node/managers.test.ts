/** Tests what the commands say about the managers and their quorum. */
import test, { type ExecutionContext } from 'ava'
import { send } from '../../../api/testing/client.ts'
import { defined } from '../../../base/assert.ts'
import { versionOfSpec } from '../../../store/specs/spec-version.ts'
import { taskDraft } from '../../../store/testing/fixtures.ts'
import { manager, skein } from '../../testing/skein.ts'

async function start(t: ExecutionContext, workers = ['b', 'c']) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { swarm } = fixture
  for (const id of workers)
    await swarm.addNode({
      id: `id-${id}`,
      hostname: `node-${id}`,
      role: 'worker',
      host: '127.0.0.2',
    })
  const loseContact = (): void => {
    const reachability = (id: string): string => (id === 'id-c' ? 'unreachable' : 'reachable')
    Object.assign(swarm, { reachability })
  }
  return { ...fixture, loseContact, run: (line: string) => skein(fixture, ...line.split(' ')) }
}

test('a command warns if its result cannot survive the loss of a manager', async (t) => {
  const { run, loseContact } = await start(t)
  t.is((await run('node promote node-b node-c')).err, '')
  const { out, err, exitCode } = await run('node update --role worker node-b')
  t.deepEqual([out, exitCode], ['node-b\n', 0])
  t.regex(err, /^WARNING: the swarm has two managers\..*running services continue.*\n$/)
  loseContact()
  t.regex((await run('node promote node-b')).err, /1 of 3 unreachable \(node-c\)/)
  t.notRegex((await run('node demote nobody')).err, /WARNING/)
  t.regex((await run('node demote node-c')).err, /two managers/)
  t.regex((await run('node rm --force node-c')).err, /two managers/)
  t.regex((await run('swarm leave --force')).err, /only one manager/)
})

test('two machines that are both managers pass the status check', async (t) => {
  const { run } = await start(t, ['b'])
  await run('node promote node-b')
  const { out, exitCode } = await run('status --check')
  t.is(exitCode, 0, out)
  t.notRegex(out, /at risk|→/)
})

test('the number of managers is validated, shown, and kept by clients that omit it', async (t) => {
  const { run, swarm, socketPath } = await start(t)
  t.regex((await run('swarm update --managers 4')).err, /must be 3, 5 or 7/)
  t.regex((await run('swarm update --manager-timeout 5m')).err, /no effect without --managers/)
  const { err } = await run('swarm update --managers 3 --manager-timeout 5m')
  t.regex(err, /^WARNING: the swarm has 1 of 3 managers, and needs 2 more candidates.*\n$/)
  const version = versionOfSpec(defined(swarm.store.cluster(), 'cluster'))
  const path = `/swarm/update?version=${version}`
  t.is((await send(socketPath, { method: 'POST', path, body: { Name: 'default' } })).status, 200)
  t.regex((await run('info')).out, /Manager Target: 3\n Manager Timeout: 5m0s/)
  t.regex((await run('node update --label-add skein.manager=yes node-b')).err, /not "candidate"/)
  await run('node update --label-add skein.manager=candidate node-b')
  t.regex((await run('status')).out, /1 manager \(target 3, 1 candidate\)/)
  await run('node promote node-b')
  t.regex((await run('node demote node-b')).err, /set to keep 3 managers/)
  t.deepEqual(swarm.store.get('nodes', 'id-b')?.spec.Labels, {})
  t.is((await run('status --check')).exitCode, 1)
  await run('swarm update --managers 0')
  t.is((await run('status --check')).exitCode, 0)
})

test('status names the service that keeps a candidate from being promoted', async (t) => {
  const { run } = await start(t, ['b', 'c', 'd'])
  await run('node promote node-b node-c')
  await run('node update --label-add skein.manager=candidate node-d')
  await run('service create -d --no-resolve-image --name db --constraint node.role==worker db:1')
  await run('swarm update --managers 3')
  t.regex((await run('status')).out, /0 candidates.*node-d must stay a worker for db/s)
})

test('without a leader, a node that cannot be reached is shown as unknown', async (t) => {
  const { run, swarm, loseContact } = await start(t)
  loseContact()
  t.regex((await run('node ls')).out, /node-c +Ready/)
  Object.assign(swarm, { freshness: () => ({ isCurrent: false }) })
  t.regex((await run('node ls')).out, /node-b +Ready.*\n.*node-c +Unknown +Active/)
  t.regex((await run('node inspect --pretty node-c')).out, /Unknown \(was ready\)/)
  const { out, err } = await run('node ls --format {{.Status}}')
  t.is(out, 'Ready\n'.repeat(3))
  t.regex(err, /may be out of date.*cannot reach node-c/)
})

test("a task's removed node is marked as such, but scripts still get its ID", async (t) => {
  const { run, swarm } = await start(t)
  await run('service create --detach --name web --replicas 0 web:1')
  const serviceId = defined(swarm.store.list('services')[0]).id
  const ended = { desiredState: 'shutdown', serviceId, slot: 1, nodeId: 'id-b' } as const
  const object = { ...taskDraft('t'.repeat(25)), ...ended }
  await swarm.proposer.propose([{ type: 'create', table: 'tasks', object }])
  t.regex((await run('service ps web')).out, / node-b /)
  await run('node rm --force node-b')
  t.regex((await run('service ps web')).out, / \(removed\) /)
  t.is((await run('service ps web --format {{.Node}}')).out, 'id-b\n')
})
