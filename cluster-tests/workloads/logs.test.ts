/**
 * Tests reading a service's logs from all of its nodes through one daemon, with our CLI and, if it
 * is installed, with Docker's.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import test, { type ExecutionContext } from 'ava'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { SKEIN, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/**
 * Prints `hello`, then `count 1`, `count 2`, … ten times a second. Every tenth count also writes a
 * line to standard error.
 */
const COUNTER_SCRIPT =
  'trap "exit 0" TERM; echo hello; i=0; while :; do i=$((i+1)); echo count $i; ' +
  '[ $((i % 10)) = 0 ] && echo problem $i >&2; sleep 0.1; done'

/** Matches a line of `service logs`: `web.1.<task>@<node>    | text`. */
const LINE = /^(?<service>\w+)\.(?<slot>\d+)\.(?<task>[0-9a-z]{12})@(?<node>\S+) +\| (?<text>.*)$/

/** The logs of plain processes have no per-line timestamps. */
const missingTimestamps = await findMissingContainerSupport()
const timestampTest = testUnless(missingTimestamps).serial

interface LogLine {
  readonly slot: string
  readonly task: string
  readonly text: string
}

function parseLines(output: string): LogLine[] {
  return output
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => {
      const { slot = '?', task = '?', text = line } = LINE.exec(line)?.groups ?? {}
      return { slot, task, text }
    })
}

/** Returns the time of each line that was printed with `--timestamps`. */
function timesOf(output: string): number[] {
  return (output.match(/^\S+/gm) ?? []).map((time) => Date.parse(time))
}

function slots(output: string): string[] {
  return [...new Set(parseLines(output).map((line) => line.slot))].toSorted()
}

/** Returns the numbers that a slot printed, in the order received. */
function counts(output: string, slot: string): number[] {
  return parseLines(output)
    .filter((line) => line.slot === slot && line.text.startsWith('count '))
    .map((line) => Number(line.text.slice('count '.length)))
}

/**
 * Returns the numbers that `logs --follow` received. If lines have no timestamps, they are repeated
 * when the stream resumes, so duplicates are removed in that case.
 */
function followedCounts(output: string, slot: string): number[] {
  const numbers = counts(output, slot)
  return missingTimestamps === undefined ? numbers : [...new Set(numbers)]
}

function isConsecutive(numbers: readonly number[]): boolean {
  return numbers.every((number, index) => index === 0 || number === (numbers[index - 1] ?? 0) + 1)
}

/** A running `service logs --follow` command. */
class LogFollower {
  readonly #child: ChildProcess
  out = ''
  err = ''

  constructor(daemon: Daemon, ...options: readonly string[]) {
    const host = ['--host', `unix://${daemon.socket}`]
    this.#child = spawn(SKEIN, [...host, 'service', 'logs', '--follow', ...options], {
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    this.#child.stdout?.on('data', (chunk: Buffer) => (this.out += chunk.toString()))
    this.#child.stderr?.on('data', (chunk: Buffer) => (this.err += chunk.toString()))
  }

  get exitCode(): number | null {
    return this.#child.exitCode
  }

  [Symbol.dispose](): void {
    this.#child.kill()
  }
}

async function startCounters(swarm: TestSwarm, replicas: number): Promise<void> {
  await swarm.loadImage()
  const name = ['--name', 'web', '--replicas', String(replicas), '--detach']
  await skeinOk(swarm.node(0), 'service', 'create', ...name, IMAGE, 'sh', '-c', COUNTER_SCRIPT)
  await swarm.untilRunning(swarm.node(0), replicas)
}

test.serial("a manager returns the logs of a service's tasks on all nodes", async (t) => {
  await using swarm = new TestSwarm(2, 36)
  await swarm.start()
  await swarm.form(1)
  await startCounters(swarm, 2)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  const tasks = await swarm.running(first)
  t.is(new Set(tasks.map((task) => task.NodeID)).size, 2, 'a task on each node')

  const all = await until('both tasks to count to twenty', async () => {
    const result = await skein(first, 'service', 'logs', 'web')
    return ['1', '2'].every((slot) => counts(result.stdout, slot).length >= 20) && result
  })
  t.is(all.code, 0)
  for (const task of tasks) {
    const slot = String(task.Slot)
    const taskLines = parseLines(all.stdout).filter((line) => line.slot === slot)
    t.true(taskLines.every((line) => task.ID.startsWith(line.task)))
    t.is(taskLines[0]?.text, 'hello')
    t.is(counts(all.stdout, slot)[0], 1)
    t.true(isConsecutive(counts(all.stdout, slot)))
    t.true(
      parseLines(all.stderr).some((line) => line.slot === slot && line.text === 'problem 10'),
      'standard error must stay separate',
    )
  }

  const remoteNode = (await swarm.nodes(first)).find((node) => node.Status.Addr === second.host)
  const remote = tasks.find((task) => task.NodeID === remoteNode?.ID)?.ID ?? 'none'
  const raw = await skein(first, 'service', 'logs', '--raw', '--tail', '1', remote)
  t.regex(raw.stdout + raw.stderr, /^(count|problem) \d+\n$/)
  const timestamped = await skeinOk(first, 'service', 'logs', '-t', '--no-task-ids', 'web')
  t.regex(timestamped, /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+Z web\.\d@\S+ +\| /)

  const rejected = await skein(second, 'service', 'logs', 'web')
  t.is(rejected.code, 1)
  t.regex(rejected.stderr, /not a swarm manager/)
  const missing = await skein(first, 'service', 'logs', 'none')
  t.is(missing.stderr, 'no such task or service: none\n')

  if (missingTimestamps === undefined) await checkStackLogs(t, first)
})

/** Adds the service `web` and a job to a stack, and reads a period of their logs. */
async function checkStackLogs(t: ExecutionContext, manager: Daemon): Promise<void> {
  const run = (line: string): Promise<string> => skeinOk(manager, ...line.split(' '))
  const label = 'com.docker.stack.namespace=shop'
  await run(`service update --detach --label-add ${label} web`)
  await run(`service create --name shop_job --mode replicated-job -l ${label} ${IMAGE} echo done`)
  const lines = (await run('stack logs --timestamps shop')).split('\n')
  const times = lines.map((line) => line.split(' ')[0] ?? '')
  t.deepEqual(times, times.toSorted())
  t.is(lines.filter((line) => / shop_job\.1\.\w+@n\d +\| done$/.test(line)).length, 1)
  t.is(new Set(lines.map((line) => line.indexOf('|'))).size, 1, 'the prefixes are aligned')
  t.is(await run('stack logs --raw shop job'), 'done')

  const end = lines.find((line) => /web\.1\..* count 5$/.test(line))?.split(' ')[0]
  const tail = await skein(manager, ...`logs -t --follow --tail 2 --until ${end} web.1`.split(' '))
  t.is(tail.code, 0, tail.stderr)
  // On a busy machine, conmon reads several lines together and gives them the same time.
  const tailTimes = timesOf(tail.stdout + tail.stderr)
  t.deepEqual([tailTimes.length, Math.max(...tailTimes)], [2, Date.parse(end ?? '')])
  const unknown = await skein(manager, 'stack', 'logs', 'shop', 'db')
  t.like(unknown, { code: 1, stdout: '' })
  t.regex(unknown.stderr, /stack shop has no service db; it has job.* web/)
  const swapped = await skein(manager, 'logs', '--since', '1h', '--until', '2h', 'web')
  t.regex(swapped.stderr, /--since 1h is later than --until 2h/)
}

timestampTest('--tail and --since apply to each task (long)', async (t) => {
  await using swarm = new TestSwarm(2, 36)
  await swarm.start()
  await swarm.form(1)
  await startCounters(swarm, 2)
  const first = swarm.node(0)
  await until('both tasks to count to ten', async () => {
    const { stdout } = await skein(first, 'service', 'logs', 'web')
    return ['1', '2'].every((slot) => counts(stdout, slot).length >= 10)
  })
  const tail = await skein(first, 'service', 'logs', '--tail', '3', 'web')
  t.is(
    parseLines(tail.stdout + tail.stderr).length,
    6,
    'expected the last three lines of each task',
  )
  const sinceMs = timesOf(await skeinOk(first, 'service', 'logs', '-t', 'web'))[10] ?? 0
  const since = new Date(sinceMs).toISOString()
  const recent = await skeinOk(first, 'service', 'logs', '-t', '--since', since, 'web')
  t.is(Math.min(...timesOf(recent)), sinceMs)
})

testRequiring('docker').serial(
  'the docker CLI also gets the logs from all nodes (long)',
  async (t) => {
    await using swarm = new TestSwarm(2, 36)
    await swarm.start()
    await swarm.form(1)
    await startCounters(swarm, 2)
    const { stdout, stderr } = await docker(swarm.node(0), 'service', 'logs', '--tail', '5', 'web')
    t.deepEqual(slots(stdout), ['1', '2'], stderr)
  },
)

test.serial('--follow picks up new tasks and resumes after a node was down (long)', async (t) => {
  await using swarm = new TestSwarm(2, 37)
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await startCounters(swarm, 2)
  const [first, second] = [swarm.node(0), swarm.node(1)]
  using follower = new LogFollower(first, '--tail', '1', 'web')
  await until('lines from both tasks', async () => slots(follower.out).join() === '1,2')

  const nodes = await swarm.nodes(first)
  const offlineId = nodes.find((node) => node.Status.Addr === second.host)?.ID ?? ''
  const slot = String(
    (await swarm.running(first)).find((task) => task.NodeID === offlineId)?.Slot ?? 'none',
  )
  await second.kill('SIGKILL')
  const warning = 'node n2 is not available'
  await until('the follower to warn about the missing node', async () =>
    follower.err.includes(warning),
  )
  const other = slot === '1' ? '2' : '1'
  const before = counts(follower.out, other).length
  await until('more lines from the other task', async () => {
    return counts(follower.out, other).length > before + 5
  })
  const partial = await skein(first, 'service', 'logs', '--tail', '2', 'web')
  t.is(partial.code, 1)
  t.deepEqual(slots(partial.stdout), [other], "the reachable task's lines must still be returned")
  t.regex(partial.stderr, /error from daemon in stream: Error grabbing logs: .*incomplete log/)
  t.true(partial.stderr.includes(warning))
  const unresolved = await skein(first, 'service', 'logs', '--no-resolve', '--tail', '2', 'web')
  t.true(unresolved.stderr.includes(`node ${offlineId} is not available`))

  const countBeforeRestart = counts(follower.out, slot).length
  await second.start()
  await until('the task to be followed again', async () => {
    return counts(follower.out, slot).length > countBeforeRestart + 10
  })
  t.true(
    isConsecutive(followedCounts(follower.out, slot)),
    'no line may be lost while the daemon is down',
  )
  t.true(isConsecutive(followedCounts(follower.out, other)))

  await swarm.untilReady(first, 2)
  await skeinOk(first, 'service', 'scale', '--detach', 'web=3')
  await until('lines from the new task', async () => counts(follower.out, '3').length > 5)
  t.true(
    parseLines(follower.out).some((line) => line.slot === '3' && line.text === 'hello'),
    'a new task must be followed from its first line',
  )
  t.is(follower.exitCode, null)
  await skeinOk(first, 'service', 'rm', 'web')
  await until(
    'the follower to exit after the service is removed',
    async () => follower.exitCode === 0,
  )
  t.pass()
})
