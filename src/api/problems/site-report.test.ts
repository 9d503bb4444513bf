/** Cuts sites off, with the real control plane, and follows the problems and their alerts. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { backups } from '../../features/backups/feature.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { nodeDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { STAND_INS } from '../testing/stand-ins.ts'
import { Damper, observedProblems, type Description } from './damper.ts'
import { loadProblemChecks } from './feature-problems.ts'
import { statusReport } from './list-problems.ts'
import type { ProblemSources } from './store-facts.ts'

const NORTH = ['north1', 'north2', 'north3']
const STEP_MS = 2_000

function confined(name: string, constraint: string, replicas = 1): ServiceSpec {
  const TaskTemplate = taskSpec({ Placement: { Constraints: [constraint], MaxReplicas: 1 } })
  return serviceSpec(name, replicas, { TaskTemplate })
}

/** The manager n0 has no site. Alerts have the shortest delay that a webhook allows. */
async function start(sites: Record<string, number> = { north: 3, south: 2 }, labels = {}) {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  swarm.updateNode('n0', ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  for (const [site, size] of Object.entries(sites)) {
    const Labels = { ...labels, 'skein.site': site }
    for (let number = 1; number <= size; number += 1) {
      const id = `${site.replaceAll(/\W/g, '').slice(0, 9)}${number}`
      swarm.addNode(id, { spec: { Role: 'worker', Availability: 'active', Labels } })
    }
  }
  await swarm.settle()
  const view = { leaderId: 'n0' as string | undefined }
  const status = { nodeId: 'n0', nodeAddress: '', error: '', remoteManagers: [] }
  const sources: ProblemSources = {
    features: [backups],
    pullPolicy: STAND_INS.pullPolicy,
    swarm: {
      status: () => ({ ...status, state: 'active', controlAvailable: true }),
      leaderId: () => view.leaderId,
      freshness: () => ({ isCurrent: true }),
      reachability: (id) => (swarm.unreachable.has(id) ? 'unreachable' : 'reachable'),
    },
    clock: swarm.clock,
    context: () => ({ store: swarm.store }),
    describe: () => nodeDraft('n0').description,
  }
  const report = () => statusReport(sources)
  // The simulated nodes never copy images.
  const problems = () =>
    report().Problems.filter(({ Intended, Kind }) => !Intended && Kind !== 'last-image-copy')
  const damper = new Damper(1_000)
  const firing = new Map<string, Description & { id: string; recurrences: number }>()
  const messages: string[] = []
  const observe = (): void => {
    const nowMs = swarm.clock.monotonicMs()
    const found = damper.observe(observedProblems(problems()), [...firing.values()], nowMs)
    for (const decision of found.decisions) {
      if (decision.type === 'begin') {
        const id = `${decision.problem.kind} ${decision.problem.subject}`
        firing.set(id, { ...decision.problem, id, recurrences: 0 })
        messages.push(id)
      } else {
        firing.delete(decision.alertId)
        messages.push(`resolved ${decision.alertId}`)
      }
    }
  }
  const pass = async (seconds: number, stepMs = STEP_MS): Promise<void> => {
    for (let elapsedMs = 0; elapsedMs < seconds * 1000; elapsedMs += stepMs) {
      await swarm.settle(60)
      observe()
      await swarm.clock.advance(stepMs)
    }
    await swarm.settle(60)
    observe()
  }
  return {
    swarm,
    view,
    sources,
    report,
    problems,
    messages,
    pass,
    lines: () => problems().map(({ Kind, Subject, State }) => `${Kind} ${Subject} ${State}`),
    cut: (...ids: string[]) => {
      for (const id of ids) swarm.unreachable.add(id)
    },
    restore: (...ids: string[]) => {
      for (const id of ids) swarm.unreachable.delete(id)
    },
    create: async (...specs: ServiceSpec[]) => {
      const ids = specs.map((spec) => swarm.createService(spec))
      await swarm.settle(200)
      return ids
    },
  }
}

test('a site whose nodes leave and return one by one causes one alert', async (t) => {
  const { swarm, create, cut, restore, pass, lines, problems, messages, report } = await start()
  const [agent = ''] = await create(
    { ...serviceSpec('agent'), Mode: { Global: {} } },
    confined('db', 'node.labels.skein.site==north', 3),
    confined('till', 'node.role==worker', 5),
  )
  for (const id of NORTH) {
    cut(id)
    await pass(8)
  }
  swarm.updateService(agent, (spec) => ({ ...spec, TaskTemplate: taskSpec({ ForceUpdate: 1 }) }))
  await pass(10)
  t.deepEqual(lines(), ['site-offline north offline'])
  t.is(
    problems()[0]?.Reason,
    'no node of the site is reachable: host-north1, host-north2 and host-north3 are down; ' +
      'no replica of db is left; this affects agent and till',
  )
  const included = new Set(problems()[0]?.Includes?.map(({ Kind }) => Kind))
  t.deepEqual([...included].toSorted(), ['node-down', 'replicas-missing', 'update-outstanding'])
  t.like(report().Sites, [
    { Name: 'north', State: 'offline', Nodes: 3, ReadyNodes: 0 },
    { Name: 'south', State: 'online', DownNodes: [] },
  ])
  for (const id of NORTH) {
    t.deepEqual(messages, ['site-offline north'])
    restore(id)
    await pass(60, 10_000)
  }
  t.deepEqual(messages, ['site-offline north', 'resolved site-offline north'])
  t.deepEqual(lines(), [])
  t.false(JSON.stringify(report()).includes('dependsOn'))
})

test('a site that does not respond is one problem before its nodes are marked as down', async (t) => {
  const { cut, restore, pass, lines, messages } = await start()
  cut(...NORTH)
  await pass(4)
  t.deepEqual(lines(), ['site-unconfirmed north unknown'])
  restore(...NORTH)
  await pass(4)
  t.deepEqual([lines(), messages], [[], []])
})

test('a node that was down before its site keeps its own problem and alert', async (t) => {
  const { swarm, cut, restore, pass, lines, messages } = await start()
  cut('north1')
  await pass(120, 10_000)
  cut('north2', 'north3')
  await pass(16)
  swarm.setAvailability('north1', 'pause')
  t.deepEqual(lines(), ['site-offline north offline', 'node-down host-north1 down'])
  restore('north2', 'north3')
  await pass(6)
  t.deepEqual(messages, [
    'node-down host-north1',
    'site-offline north',
    'resolved site-offline north',
  ])
})

test('an alert is not resolved when a site includes its problem', async (t) => {
  const { cut, pass, lines, messages } = await start()
  cut('north1')
  await pass(30)
  cut('north2', 'north3')
  await pass(30)
  t.deepEqual(lines(), ['site-offline north offline'])
  t.deepEqual(messages, ['node-down host-north1', 'site-offline north'])
})

test('a node that stays down has its own problem five minutes after its site returns', async (t) => {
  const { cut, restore, pass, lines } = await start()
  cut(...NORTH)
  await pass(16)
  restore('north1', 'north2')
  await pass(240, 60_000)
  t.deepEqual(lines(), ['site-offline north returning'])
  await pass(90, 30_000)
  t.deepEqual(lines(), ['node-down host-north3 down'])
})

test('an uplink that returns only for one node and a moment continues the outage', async (t) => {
  const { cut, restore, pass, messages } = await start()
  cut(...NORTH)
  await pass(180, 20_000)
  restore('north1')
  await pass(4)
  cut('north1')
  await pass(40)
  t.deepEqual(messages, ['site-offline north'])
})

test('the nodes of a metered site may be noticed a heartbeat apart', async (t) => {
  const { cut, pass, messages } = await start({ north: 2, south: 18 }, { 'skein.link': 'metered' })
  cut('north1')
  await pass(100, 20_000)
  cut('north2')
  await pass(60, 20_000)
  t.deepEqual(messages, ['site-offline north'])
})

test('a replica that is missing for another reason is still reported', async (t) => {
  const { swarm, create, cut, pass, lines, problems } = await start()
  await create(confined('till', 'node.role==worker', 5))
  cut(...NORTH)
  swarm.setAvailability('south1', 'drain')
  await pass(16)
  t.deepEqual(lines(), ['site-offline north offline', 'replicas-missing till 1/5'])
  t.regex(problems()[0]?.Reason ?? '', /this affects till$/)
})

test('the error of a running task is not hidden with the missing replicas', async (t) => {
  const { swarm, create, cut, pass, lines } = await start()
  const [till = ''] = await create(confined('till', 'node.role==worker', 5))
  cut(...NORTH)
  await pass(16)
  for (const { id, nodeId, status } of swarm.running(till))
    swarm.write([{ type: 'observeTask', id, nodeId, status: { ...status, err: 'port closed' } }])
  t.deepEqual(lines(), ['site-offline north offline', 'task-problem till 2/5'])
})

test('a service without any replica is reported unless it belongs to one site', async (t) => {
  const { create, cut, pass, lines } = await start()
  await create(confined('till', 'node.role==worker', 2))
  cut(...NORTH, 'south1', 'south2')
  await pass(16)
  await create(confined('new', 'node.labels.skein.site==north'))
  await create(confined('typo', 'node.labels.skein.site==nort'))
  t.deepEqual(lines().slice(2), ['replicas-missing till 0/2', 'replicas-missing typo 0/1'])
})

function perSite(count: number): ServiceSpec {
  const Labels = { 'skein.replicas-per-site': String(count) }
  return { ...confined('till', 'node.role==worker', count), Labels }
}

test('a service with replicas per site adds no alert to that of a site', async (t) => {
  const { create, cut, restore, pass, problems, messages } = await start()
  await create(perSite(2))
  for (const id of NORTH) {
    cut(id)
    await pass(8)
  }
  await pass(16)
  t.regex(problems()[0]?.Reason ?? '', /; this affects till$/)
  for (const id of NORTH) {
    restore(id)
    await pass(20)
  }
  t.deepEqual(messages, ['site-offline north', 'resolved site-offline north'])
})

test('a problem names the online site that lacks replicas, and not the offline one', async (t) => {
  const { create, cut, pass, lines, problems } = await start()
  await create(perSite(3))
  t.like(problems(), [{ Kind: 'replicas-missing', State: '5/6', Site: 'south' }])
  cut(...NORTH)
  await pass(16)
  t.deepEqual(lines(), ['site-offline north offline', 'replicas-missing till 2/3'])
  t.regex(problems()[1]?.Reason ?? '', /^missing at site south: no suitable node/)
})

test('an online site whose suitable nodes are all drained or down lacks its replicas', async (t) => {
  const { swarm, create, cut, restore, pass, lines, problems, messages } = await start()
  const TaskTemplate = taskSpec({ Placement: { Constraints: ['node.hostname!=host-south2'] } })
  await create({ ...perSite(1), TaskTemplate })
  swarm.setAvailability('south1', 'drain')
  await pass(2)
  t.like(problems(), [{ Kind: 'replicas-missing', State: '1/2', Site: 'south' }])
  t.regex(problems()[0]?.Reason ?? '', /^missing at site south: .* down or drained$/)
  swarm.setAvailability('south1', 'active')
  await pass(4)
  t.deepEqual(lines(), [])
  cut('south1')
  await pass(40, 4_000)
  t.deepEqual(lines(), ['node-down host-south1 down', 'replicas-missing till 1/2'])
  cut('south2')
  await pass(16)
  t.deepEqual(lines(), ['site-offline south offline'])
  t.is(messages.filter((message) => message.startsWith('resolved')).length, 1)
  restore('south1', 'south2')
  await pass(4)
  t.deepEqual(lines(), [])
})

test('a site includes the problems of its ports, images, backups and volume copies', async (t) => {
  const { swarm, create, cut, pass, report, sources } = await start()
  const Labels = { 'skein.publish': '192.0.2.7:81:80' }
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 81 }] }
  swarm.updateNode('north1', ({ description }) => ({
    description: { ...description, addresses: ['192.0.2.7'] },
  }))
  const db = confined('db', 'node.labels.skein.site==north')
  const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data' }] as const
  const [, serviceId = ''] = await create(
    { ...confined('web', 'node.role==manager'), Labels, EndpointSpec },
    {
      ...db,
      Labels: { 'skein.volumes': 'pin', 'skein.volumes.copy': '@hourly' },
      TaskTemplate: { ...db.TaskTemplate, ContainerSpec: { Image: 'web:1', Mounts } },
    },
  )
  const { meta, ...record } = at(swarm.store.list('slotVolumes'), 0)
  const { nodeId, volumes } = record.current
  cut(...NORTH)
  await pass(16)
  // The leader would remove the backup, which has no repository.
  await swarm.depose()
  const secret = { secretId: '', secretKey: '', assignedIndex: 0 }
  const schedule = { schedule: '@daily', status: { dueMs: 0, overdueMs: 0 } }
  const backup = { id: 'b', serviceId, nodeId, slot: 1, volumes, ...secret, ...schedule }
  const copy = (id: string, state: 'present' | 'full') => {
    const row = { id, nodeId: id, image: 'web:1', state, message: '' }
    return { type: 'create', table: 'imageCopies', object: row } as const
  }
  const object = { ...record, copyError: 'the node is down' }
  swarm.write([
    { type: 'create', table: 'backups', object: backup },
    ...[copy('n0', 'present'), copy(nodeId, 'present'), copy('south1', 'full')],
    { type: 'update', table: 'slotVolumes', object, version: meta.version },
  ])
  await loadProblemChecks(sources)
  const [site, ...others] = report().Problems.filter(({ Intended }) => !Intended)
  t.deepEqual(others, [])
  t.deepEqual([...new Set(site?.Includes?.map(({ Kind }) => Kind))].toSorted(), [
    'backup-overdue',
    'last-image-copy',
    'node-down',
    'port-unserved',
    'replicas-missing',
    'volume-copy-failing',
  ])
})

test('a site names the update that is waiting for its canaries', async (t) => {
  const { swarm, create, cut, pass, lines, problems } = await start()
  const Labels = { 'skein.update.first': 'node.labels.skein.site==north' }
  const [id = ''] = await create({ ...serviceSpec('agent'), Labels, Mode: { Global: {} } })
  cut(...NORTH)
  await pass(16)
  swarm.updateService(id, (spec) => ({ ...spec, TaskTemplate: taskSpec({ ForceUpdate: 1 }) }))
  await pass(2)
  t.deepEqual(lines(), ['site-offline north offline'])
  t.regex(problems()[0]?.Reason ?? '', /; the update of agent is waiting for its canaries$/)
})

test('a node that gave a reason, and the quorum, are reported besides the site', async (t) => {
  const { swarm, cut, pass, lines } = await start()
  for (const id of ['north1', 'south1'])
    swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  swarm.setAvailability('north2', 'drain')
  swarm.outages.set('north3', 'the disk is full')
  cut(...NORTH)
  await pass(16)
  t.deepEqual(lines(), [
    'quorum-at-risk managers at risk',
    'site-offline north offline',
    'node-down host-north3 down',
    'disk-nearly-full host-north3 at risk',
  ])
})

test('managers that lose every site report one problem', async (t) => {
  const { cut, restore, pass, lines, messages } = await start({ a: 1, b: 1, c: 2, d: 1, old: 1 })
  cut('old1')
  await pass(120, 20_000)
  cut('a1', 'b1', 'c1', 'c2', 'd1')
  t.is(lines()[0], 'site-unconfirmed 4 sites unknown')
  await pass(16)
  t.deepEqual(lines(), ['site-offline 4 sites offline', 'site-offline old offline'])
  for (const id of ['a1', 'c1', 'b1', 'c2', 'd1']) {
    restore(id)
    await pass(6)
  }
  t.deepEqual(messages, [
    'site-offline old',
    'site-offline 4 sites',
    'resolved site-offline 4 sites',
  ])
})

test('a manager without a quorum does not judge the other sites', async (t) => {
  const { swarm, view, cut, lines, report } = await start()
  for (const id of ['north1', 'south1'])
    swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  await swarm.depose()
  view.leaderId = undefined
  cut(...NORTH, 'south1', 'south2')
  t.deepEqual(lines(), ['quorum-lost managers down'])
  t.like(report().Sites, [{ State: 'unknown' }, { State: 'unknown' }])
})

test('an unusual name is shortened and escaped, and stays out of the ID and the advice', async (t) => {
  const name = `a\n\u001B${'x'.repeat(500)}`
  const { cut, pass, problems } = await start({ [name]: 1 })
  cut('axxxxxxxx1')
  await pass(16)
  const [problem] = problems()
  t.like(problem, { Site: name, Subject: `a\\n\\u001b${'x'.repeat(30)}…` })
  t.regex(problem?.SubjectID ?? '', /^site:[\da-f]{64}$/)
  t.regex(problem?.Advice ?? '', /skein node ls$/)
})

test('a swarm without sites has no new fields', async (t) => {
  const { swarm, cut, pass, report } = await start({})
  swarm.addNode('n1')
  await pass(2)
  cut('n1')
  await pass(16)
  t.deepEqual(Object.keys(report()), ['Swarm', 'Leader', 'Nodes', 'Services', 'Problems'])
  t.notRegex(JSON.stringify(report()), /site|delay|includes/i)
})

test('an offline site does not hide the replicas that another site lacks', async (t) => {
  const { swarm, create, cut, pass, lines } = await start()
  const Labels = { 'skein.replicas-per-site': '2' }
  await create({ ...confined('till', 'node.role==worker'), Labels })
  cut(...NORTH)
  await pass(14)
  t.deepEqual(lines(), ['site-offline north offline'])
  swarm.setAvailability('south2', 'drain')
  await pass(2)
  t.deepEqual(lines().toSorted(), ['replicas-missing till 1/2', 'site-offline north offline'])
})

test('a job that has failed at one site names it, and counts the completions', async (t) => {
  const { swarm, create, problems } = await start({ north: 1, south: 1, west: 1 })
  const [id = ''] = await create({
    ...serviceSpec('migrate', 1, { Labels: { 'skein.replicas-per-site': '1' } }),
    Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
    TaskTemplate: taskSpec({ RestartPolicy: { Condition: 'none' } }),
  })
  for (const task of swarm.tasks(id))
    swarm.endTask(task, task.site === 'south' ? 'failed' : 'complete')
  await swarm.settle()
  t.like(problems(), [{ Kind: 'job-failed', State: '2/3 completed', Site: 'south' }])
  t.regex(at(problems(), 0).Reason, /^failed at site south: /)
})
