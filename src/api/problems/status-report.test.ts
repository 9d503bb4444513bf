import test from 'ava'
import type { LocalFacts, NodeFacts } from './facts.ts'
import { localReport, reportFromObjects } from './status-report.ts'

function info(state: string, error = ''): LocalFacts {
  return {
    Name: 'n1',
    Swarm: { NodeID: 'id1', LocalNodeState: state, Error: error, RemoteManagers: null },
  }
}

function manager(
  hostname: string,
  { state = 'ready', isReachable = true, isLeader = false } = {},
): NodeFacts {
  return {
    ID: hostname,
    Description: { Hostname: hostname },
    Spec: { Role: 'manager', Availability: 'active' },
    Status: { State: state },
    ManagerStatus: { Reachability: isReachable ? 'reachable' : 'unreachable', Leader: isLeader },
  }
}

const DOWN = { state: 'down', isReachable: false }
const LEADER = manager('n1', { isLeader: true })

test('a small swarm and a drained node are intended, but a missing manager or leader is not', (t) => {
  const fails = (...nodes: NodeFacts[]): boolean =>
    reportFromObjects(info('active'), { nodes, services: [], tasks: [] }, 0).Problems.some(
      ({ Intended }) => !Intended,
    )
  const [n2, n3] = [manager('n2'), manager('n3')]
  t.false(fails(LEADER, n2))
  t.false(fails(LEADER, n2, { ...n3, Spec: { ...n3.Spec, Availability: 'drain' } }))
  t.true(fails(LEADER, n2, manager('n3', { isReachable: false })))
  t.true(fails(manager('n1'), n2, n3))
})

test('a manager that is down is removed with the same command as a worker', (t) => {
  const nodes = [LEADER, manager('n2'), manager('n3', DOWN)]
  t.like(reportFromObjects(info('active'), { nodes, services: [], tasks: [] }, 0), {
    Nodes: '2/3 ready',
    Problems: [
      {
        Reason:
          '2 of 3 managers are reachable (unreachable: n3); one more failure loses the quorum',
      },
      {
        Subject: 'n3',
        Advice: 'start the node; if it is gone for good: skein machine rm --gone n3',
      },
    ],
  })
})

test('without a quorum, status advises forcing a new cluster only as a last resort', (t) => {
  const cutOff = { isReachable: false }
  const nodes = [manager('n1'), manager('n3', cutOff), manager('n2', cutOff)]
  const report = reportFromObjects(info('active'), { nodes, services: [], tasks: [] }, 0)
  t.like(report, { Leader: 'unknown', Nodes: 'unknown (3/3 ready at last contact)' })
  const [problem] = report.Problems
  t.regex(problem?.Reason ?? '', /cannot reach a majority .*\(unreachable: n2, n3\)/)
  t.regex(
    problem?.Advice ?? '',
    /^check this node's network, and another manager's status;.* only if .*--force-new-cluster$/,
  )
})

test('removing a node is not advised without a quorum', (t) => {
  const nodes = [manager('n1'), manager('n2', DOWN)]
  const { Problems: problems } = reportFromObjects(
    info('active'),
    { nodes, services: [], tasks: [] },
    0,
  )
  t.like(problems.at(-1), { Subject: 'n2', Advice: 'start the node' })
})

test('a node that is waiting to join with a token file is not told to create a swarm', (t) => {
  const waiting = 'not joined with the token file /etc/skein/join-token: looking for a manager'
  t.regex(localReport(info('inactive', waiting)).Problems[0]?.Advice ?? '', /joins by itself/)
  t.regex(localReport(info('inactive')).Problems[0]?.Advice ?? '', /skein swarm init$/)
})

test('a node that is locked or has an error is still part of its swarm', (t) => {
  t.like(localReport(info('locked')), {
    Swarm: 'n1 is part of a swarm, but must be unlocked',
    Problems: [{ Advice: 'skein swarm unlock' }],
  })
  t.like(localReport(info('error', 'mesh: cannot listen')), {
    Swarm: 'n1 is part of a swarm, but an error keeps it from participating',
    Problems: [{ Reason: 'mesh: cannot listen' }],
  })
  t.is(localReport(info('inactive')).Swarm, 'n1 is not part of a swarm')
})
