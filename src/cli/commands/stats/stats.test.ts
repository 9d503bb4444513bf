import { stripVTControlCharacters } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { NodeReading, SwarmUsage } from '../../../monitoring/usage/interfaces.ts'
import { defined } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { UsageHistory } from '../../../monitoring/usage/history.ts'
import { nodeDraft } from '../../../store/testing/fixtures.ts'
import { manager, runInProcess } from '../../testing/skein.ts'
import { LiveTable } from './live-table.ts'

const MIB = 1024 ** 2

/** A swarm in which `goose` and `host-b` each run a task of `web`, `host-c` is silent and `host-d` is down. */
async function setUp(t: ExecutionContext) {
  let serviceId = ''
  const readingAt = (nodeId: string, seconds: number): NodeReading => {
    const counters = {
      cpuNs: seconds * 0.25e9,
      receivedBytes: seconds * 1000,
      sentBytes: seconds * 2000,
      readBytes: 0,
      writtenBytes: seconds * 50,
    }
    const slot = nodeId === 'b' ? 'web.2' : 'web.1'
    const task = {
      ...counters,
      id: slot,
      name: slot,
      slot,
      serviceId,
      memoryBytes: 10 * MIB,
      memoryLimitBytes: 64 * MIB,
    }
    const standalone = {
      ...task,
      id: 'x',
      slot: 'tool',
      serviceId: '',
      cpuNs: seconds * 0.9e9,
      memoryLimitBytes: 0,
    }
    return {
      atMs: seconds * 1000,
      host: {
        ...counters,
        processors: 4,
        memoryBytes: 100 * MIB,
        memoryLimitBytes: 512 * MIB,
        diskUsedBytes: 3e9,
        diskSizeBytes: 4e9,
      },
      containers: nodeId === 'b' ? [task, standalone] : [task],
    }
  }
  const silence = () => Promise.reject(new SwarmError('TIMED_OUT', 'no response'))
  let calls = 0
  const usage: SwarmUsage = {
    read: (nodeId) => (nodeId === 'c' ? silence() : Promise.resolve(readingAt(nodeId, ++calls))),
    history: (nodeId, query) => {
      const history = new UsageHistory()
      for (let minute = 0; minute <= (nodeId === 'b' ? 2 : 4); minute++)
        history.record(readingAt(nodeId, minute * 60))
      return nodeId === 'c' ? silence() : Promise.resolve(history.query(query))
    },
  }
  const fixture = await manager({ usage })
  t.teardown(() => fixture.close())
  const type = (line: string) =>
    runInProcess(line.split(' '), { SKEIN_HOST: `unix://${fixture.socketPath}` })
  await type('service create -d --name web web:1')
  serviceId = defined(fixture.swarm.store.list('services')[0], 'service').id
  const nodes = [
    nodeDraft('b'),
    nodeDraft('c'),
    nodeDraft('d', { status: { state: 'down', message: '' } }),
  ]
  await fixture.swarm.proposer.propose(
    nodes.map((object) => ({ type: 'create', table: 'nodes', object })),
  )
  return { type, serviceId }
}

const WARNINGS = `WARNING: node host-c is not included: no response
WARNING: node host-d is not included: it is down
`

test("stats adds up a service's tasks, and names the nodes that are missing", async (t) => {
  const { type } = await setUp(t)
  t.deepEqual(await type('stats --no-stream'), {
    exitCode: 0,
    err: WARNINGS,
    out: `SERVICE                      TASKS     CPU %     MEM USAGE / LIMIT   NET IN / OUT    DISK READ / WRITE
tool (container on host-b)   1         90.0%     10MiB / -           1kB/s / 2kB/s   0B/s / 50B/s
web                          2         50.0%     20MiB / 128MiB      2kB/s / 4kB/s   0B/s / 100B/s
`,
  })
})

test('stats groups by task or node, filters, sorts and prints numbers as JSON', async (t) => {
  const { type } = await setUp(t)
  const [tasks, node, json] = await Promise.all([
    type('stats --no-stream --by Tasks --sort cpu --format {{.Name}}@{{.Node}}'),
    type('stats --no-stream --by node --node host-b'),
    type('stats --no-stream --by task --node goose --json'),
  ])
  t.is(tasks.out, 'tool@host-b\nweb.1@goose\nweb.2@host-b\n')
  t.regex(node.out, /\nhost-b +25\.0% \/ 400% +100MiB \/ 512MiB +75% of 4GB .*\n$/)
  t.like(JSON.parse(json.out), {
    Type: 'task',
    Name: 'web.1',
    CPUPercent: 25,
    MemoryBytes: 10 * MIB,
  })
  t.is(json.err, '')
})

test('--since aligns the histories of nodes that started at different times', async (t) => {
  const { type, serviceId } = await setUp(t)
  const json = await type('stats --since 5m --json web')
  t.like(JSON.parse(json.out), {
    ID: serviceId,
    StepSeconds: 60,
    CPUPercent: [null, 25, 25, 50, 50],
  })
  t.is(json.err, WARNINGS)
  const { out } = await type('stats --since 5m web')
  t.regex(
    out,
    /\nweb +·▅▅██ +37\.5% \/ 50\.0% +·▅▅██ +15MiB \/ 20MiB +360kB \/ 720kB +0B \/ 18kB\n$/,
  )
  const day = JSON.parse((await type('stats --since 24h --json web')).out) as {
    CPUPercent: unknown[]
  }
  t.is(day.CPUPercent.length, 144)
})

test('stats refuses bad arguments with the reason', async (t) => {
  const { type } = await setUp(t)
  for (const [line, exitCode, reason] of [
    ['--by stack', 125, /must be one of service, task, node/],
    ['--sort disk', 125, /must be one of name, cpu, memory/],
    ['--since 25h', 125, /within the last 24 hours/],
    ['--since 2999-01-01', 125, /within the last 24 hours/],
    ['--by node web', 1, /cannot be restricted to services/],
    ['wbe', 1, /service wbe not found/],
    ['--node nowhere', 1, /node nowhere not found/],
  ] as const) {
    const result = await type(`stats ${line}`)
    t.is(result.exitCode, exitCode, line)
    t.regex(result.err, reason)
  }
})

test('the live table drops whole columns and rows, wraps warnings, and starts afresh after a resize', (t) => {
  let size = { columns: 30, rows: 7 }
  let out = ''
  const write = (text: string) => void (out += text)
  const live = new LiveTable({
    isTerminal: true,
    columns: 80,
    size: () => size,
    write,
    writeError: write,
  })
  const rows = ['a', 'b', 'c', 'd'].map((Name) => ({ Name, Long: 'x'.repeat(20) }))
  const draw = () => {
    out = ''
    live.draw(
      rows,
      [
        ['NAME', 'Name'],
        ['AGAIN', 'Name'],
        ['LONG', 'Long'],
      ],
      ['node n2 is not included: it is down'],
    )
    return stripVTControlCharacters(out).replaceAll('\r', '').trimEnd().split('\n')
  }
  t.deepEqual(draw(), [
    'NAME      AGAIN',
    'a         a',
    'b         b',
    'and 2 more rows; use --sort …',
    'WARNING: node n2 is not',
    'included: it is down',
  ])
  size = { columns: 80, rows: 24 }
  t.deepEqual(draw().slice(4), [
    `d         d         ${'x'.repeat(20)}`,
    'WARNING: node n2 is not included: it is down',
  ])
  t.true(out.startsWith('\u001B[H\u001B[2J'))
})
