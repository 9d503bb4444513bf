import test from 'ava'
import { LineSplitter } from '../../api/line-splitter.ts'
import { matchPath } from '../../shell/match-path.ts'
import { adviceParts } from '../../swarm/problem-text.ts'
import { serviceLabel } from '../../swarm/states.ts'
import { EMPTY_STATE, applyFrame } from '../../swarm/swarm-state.ts'
import { agoText } from '../../time-text.ts'
import { stacksOf } from '../stacks/stacks.ts'
import { recentActivity } from './activity.ts'
import { boardColumns } from './board-model.ts'
import type { TimelineEntryJson } from '../../../../timeline/api-types.ts'
import { failoverSigns, recentFailovers } from './failovers.ts'
import { healthSentence } from './health-sentence.ts'

const HEARTBEAT = { Time: '2026-01-01T00:00:00Z', Freshness: { IsCurrent: true } }
const at = (second: number) => new Date(second * 1000).toISOString()
const node = (Name: string, rest = {}) => ({
  ID: Name,
  Name,
  Role: 'worker',
  State: 'ready',
  Labels: {},
  ...rest,
})
const service = (Name: string, rest = {}) => {
  return { ID: Name, Name, Mode: 'replicated', RunningTasks: 1, DesiredTasks: 1, ...rest }
}
const task = (ID: string, rest = {}) => {
  const times = { CreatedAt: at(0), Timestamp: at(0) }
  return {
    ID,
    ServiceID: 'web',
    Slot: 1,
    NodeID: 'n1',
    State: 'running',
    DesiredState: 'running',
    ...times,
    ...rest,
  }
}

function swarmWith({
  nodes = [node('n1')],
  tasks = [] as object[],
  problems = [] as object[],
  ...rest
}) {
  const frame: object = {
    Reset: true,
    Source: { Name: 'n1', State: 'active', IsManager: true },
    Status: { Problems: problems },
    Nodes: { Put: nodes },
    Services: { Put: [service('web'), service('db')] },
    Tasks: { Put: tasks },
    ...rest,
  }
  return applyFrame(EMPTY_STATE, { ...HEARTBEAT, ...frame })
}

const board = (swarm: typeof EMPTY_STATE, filter = '') =>
  boardColumns(swarm, filter).map((column) => {
    return `${column.node?.Name ?? '-'}: ${column.tiles.map(({ name, text }) => `${name} ${text}`).join(', ')}`
  })

test('a heartbeat changes nothing, a delta only its objects, and a reset everything', (t) => {
  const swarm = swarmWith({ tasks: [task('a'), task('b')] })
  t.is(applyFrame(swarm, HEARTBEAT), swarm)
  const changed = applyFrame(swarm, { ...HEARTBEAT, Tasks: { Removed: ['a'] } })
  t.deepEqual([...changed.tasks.keys()], ['b'])
  t.is(changed.nodes, swarm.nodes)
  t.is(applyFrame(swarm, { ...HEARTBEAT, Reset: true }).nodes.size, 0)
})

test('a stack is never both healthy and short of tasks', (t) => {
  const stackWith = (other: object, tasks: object[] = []): string => {
    const Put = [service('web'), service('other', other)].map((each) => ({ ...each, Stack: 's' }))
    const [stack] = stacksOf(swarmWith({ Services: { Put }, tasks }))
    return `${stack?.label.text} ${stack?.taskCounts}`
  }
  const finished = task('a', { ServiceID: 'other', State: 'complete' })
  t.is(stackWith({ Mode: 'replicated-job', RunningTasks: 0, CompletedTasks: 1 }), 'healthy 1/1')
  t.is(stackWith({ RunningTasks: 0 }, [finished]), 'healthy 1/1')
  t.is(stackWith({ DesiredTasks: 2 }, [finished]), 'healthy 2/2')
  t.is(stackWith({ DesiredTasks: 2 }), 'starting 2/3')
})

test('the health sentence follows the list of problems', (t) => {
  const nodes = [node('n1'), node('n2', { State: 'down' })]
  const missing = { Kind: 'replicas-missing', SubjectID: 'web', State: '1/2' }
  const sentence = (parts: object, isLive = true) => {
    const { tone, text } = healthSentence(swarmWith(parts), { isLive })
    return `${tone}: ${text}`
  }
  t.is(sentence({}), 'good: The swarm is healthy, with 2 services on 1 node.')
  t.regex(sentence({ problems: [{ Kind: 'node-unavailable', Intended: true }] }), /^good/)
  t.is(
    sentence({ problems: [{ ...missing, Starting: true }] }),
    'busy: The swarm is healthy, and 1 of 2 services is changing.',
  )
  t.is(
    sentence({ nodes, problems: [{ Kind: 'node-down', State: 'down' }, missing] }),
    'bad: 1 of 2 nodes is down and 1 of 2 services needs attention.',
  )
  t.is(
    sentence({ problems: [{ Kind: 'disk-nearly-full', State: 'at risk' }] }),
    'warning: The swarm is running, but has 1 problem.',
  )
  t.regex(sentence({ problems: [{ Kind: 'quorum-lost' }] }), /^bad: The managers have lost quorum/)
  t.is(sentence({}, false), 'warning: The swarm’s current state is unknown.')
  t.is(sentence({ Source: { Name: 'n1', State: 'locked' } }), 'bad: n1 is locked.')
})

test('the board shows current tasks, and does not claim to know those on a node that is down', (t) => {
  const swarm = swarmWith({
    nodes: [node('n10'), node('n2', { State: 'down' }), node('n1'), node('z', { Role: 'manager' })],
    tasks: [
      task('crashed', { State: 'failed', DesiredState: 'shutdown' }),
      task('next', { State: 'ready', CreatedAt: at(1) }),
      task('replaced', { Slot: 2, NodeID: 'n2', DesiredState: 'shutdown' }),
      task('stranded', { Slot: 3, NodeID: 'n2' }),
      task('stuck', { Slot: 2, NodeID: '', State: 'pending', Err: 'no suitable node' }),
      task('final', { ServiceID: 'db', State: 'failed' }),
      task('leaving', { Slot: 4, NodeID: 'n10', DesiredState: 'remove' }),
      task('orphan', { ServiceID: 'removed' }),
    ],
  })
  const n1 = 'n1: db.1 failed, web.1 restarting'
  t.deepEqual(board(swarm), [
    'z: ',
    n1,
    'n2: web.3 unknown',
    'n10: web.4 stopping',
    '-: web.2 pending',
  ])
  t.deepEqual(board(swarm, ' DB'), ['n1: db.1 failed'])
  t.deepEqual(board(swarm, 'n2'), ['n2: web.3 unknown'])
})

test('an update of a slot that failed long ago is not shown as a restart', (t) => {
  const tasks = [
    task('crashed', { State: 'failed', DesiredState: 'shutdown' }),
    task('old', { DesiredState: 'shutdown', CreatedAt: at(1) }),
    task('new', { State: 'ready', DesiredState: 'ready', CreatedAt: at(2) }),
  ]
  t.deepEqual(board(swarmWith({ tasks })), ['n1: web.1 stopping, web.1 waiting'])
})

test('a service is healthy only if it runs, and done only if it has run', (t) => {
  const label = (fields: object, tasks: object[] = [], Kind?: string) => {
    const problems = Kind === undefined ? [] : [{ Kind, SubjectID: 'web', State: '' }]
    const Services = { Put: [service('web', { RunningTasks: 0, ...fields })] }
    const swarm = swarmWith({ Services, tasks, problems })
    return [...swarm.services.values()].map((web) => serviceLabel(web, swarm).text).join()
  }
  const job = { Mode: 'replicated-job' }
  const complete = task('a', { State: 'complete' })
  const preparing = task('b', { State: 'preparing', DesiredState: 'complete' })
  t.is(label({}, [complete]), 'done')
  t.is(label({ DesiredTasks: 0 }, [complete]), 'stopped')
  t.is(label({ Mode: 'global-job', DesiredTasks: 0 }), 'no eligible node')
  t.is(label({ RunningTasks: 1 }, [], 'rollout-failed'), 'update failed')
  t.is(label(job), 'starting')
  t.is(label({ ...job, CompletedTasks: 1 }, [complete, preparing]), 'starting')
  t.is(label({ ...job, CompletedTasks: 1 }, [complete]), 'done')
  t.is(label(job, [preparing], 'task-problem'), 'stuck')
  t.is(label(job, [], 'job-failed'), 'failed')
})

test('a crash loop contributes one entry to the recent events', (t) => {
  const crashes = [1, 2, 3].map((second) =>
    task(`${second}`, { State: 'failed', Err: 'exit 1', Timestamp: at(second) }),
  )
  const Events = [
    {
      Time: at(2),
      Type: 'node',
      Action: 'update',
      ID: 'n1',
      Name: 'n1',
      Detail: 'role worker → manager',
    },
  ]
  t.deepEqual(
    recentActivity(swarmWith({ tasks: crashes, Events }), 10).map(
      ({ subject, text }) => subject + text,
    ),
    ['task web.1 failed on n1: exit 1', 'node n1: role worker → manager'],
  )
})

test('the commands in a piece of advice are found', (t) => {
  const commands = (advice: string) => adviceParts(advice).filter((_, index) => index % 2 === 1)
  t.deepEqual(commands('run there: skein system df, skein image prune'), [
    'skein system df',
    'skein image prune',
  ])
  t.deepEqual(
    commands(
      'keep it (see: skein logs web); or: skein service update --restart-condition on-failure web',
    ),
    ['skein logs web', 'skein service update --restart-condition on-failure web'],
  )
  t.deepEqual(commands('run skein status on another manager; start them'), ['skein status'])
  t.deepEqual(commands("skein node rm 'a; b on c'"), ["skein node rm 'a; b on c'"])
})

test('a line may be split inside a character', (t) => {
  const bytes = new TextEncoder().encode('a→b\nc\n')
  const splitter = new LineSplitter()
  t.deepEqual(
    [...bytes].flatMap((byte) => splitter.push(Uint8Array.of(byte))),
    ['a→b', 'c'],
  )
})

test('paths match by segment', (t) => {
  t.is(matchPath('/nodes/*', '/nodes/a%2Fb/'), 'a/b')
  t.is(matchPath('/nodes', '/nodes/a'), undefined)
  t.is(matchPath('/nodes/*', '/nodes/%E0'), undefined)
})

test('ages are rounded down, and are never negative', (t) => {
  t.deepEqual(
    [-5_000, 59_999, 60_000, 7_199_000, 172_800_000].map((ageMs) => agoText(0, ageMs)),
    ['just now', '59 s ago', '1 min ago', '1 h ago', '2 d ago'],
  )
})

test('the tasks of an unreachable node are unknown', (t) => {
  const swarm = swarmWith({ nodes: [node('n1', { State: 'unknown' })], tasks: [task('a')] })
  t.deepEqual(board(swarm), ['n1: web.1 unknown'])
})

test('only a replica that was lost with its node counts as a failover', (t) => {
  const old = { NodeID: 'n2', DesiredState: 'shutdown' }
  const swarm = swarmWith({
    nodes: [node('n1'), node('n2', { State: 'down' })],
    tasks: [
      task('lost', old),
      task('replacement', { CreatedAt: at(5) }),
      task('updated', { ...old, Slot: 2, State: 'shutdown' }),
      task('update', { Slot: 2, CreatedAt: at(5) }),
    ],
  })
  const planned = { Kind: 'standby-takeover', Severity: 'info' } as TimelineEntryJson
  const texts = recentFailovers(swarm, [planned]).map(({ subject, text }) => subject + text)
  t.deepEqual(texts, ['node n2 was lost, so web.1 moved to n1'])
  t.is(failoverSigns(swarm), '')
})
