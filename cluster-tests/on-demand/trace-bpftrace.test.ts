/** Compares the events of `skein trace` with those of bpftrace, and logs what tracing costs. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, readFileSync } from 'node:fs'
import test from 'ava'
import koffi from 'koffi'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { RunningTrace, bpfDescriptors } from '../harness/tracing.ts'

const NEEDS = ['root', 'mounts', 'namespaces', 'busybox', 'ipv6', 'bpf', 'bpftrace'] as const
const traceTest = testRequiring(...NEEDS).serial
const hasPrerequisites = firstMissing(...NEEDS) === undefined

const swarm = new TestSwarm(1, 133)
const node = swarm.node(0)

/** bpftrace selects by user, which is independent of Skein's selection by cgroup. */
const UID = 54_321

/** Only `mark_victim` is also one of Skein's hooks. State 2 is SYN_SENT. */
const BPFTRACE_PROGRAM = String.raw`
  tracepoint:syscalls:sys_enter_execve /uid == ${UID}/ {
    printf("exec %d %s %s\n", pid, str(args->filename), str(args->argv[1]));
  }
  tracepoint:sock:inet_sock_set_state /uid == ${UID} && args->newstate == 2/ {
    if (args->family == 2) { printf("tcp %d %s %d\n", pid, ntop(args->daddr), args->dport); }
    else { printf("tcp %d %s %d\n", pid, ntop(args->daddr_v6), args->dport); }
  }
  tracepoint:oom:mark_victim /uid == ${UID}/ { printf("oom %d\n", args->pid); }
  interval:ms:200 { printf("alive\n"); }`

/** The kernel kills `dd` first, although `tail` is the one that asks for the memory. */
const WORKLOAD = `
  i=0
  while [ $i -lt 100 ]; do
    i=$((i+1)); /bin/echo $i; /bin/nc 127.0.0.$i $((1000+i)); /bin/nc ::1 $((2000+i))
  done
  (echo 1000 >/proc/self/oom_score_adj; exec /bin/dd if=/dev/urandom bs=4M) |
    (read -n 1; exec /bin/tail /dev/zero)
  /bin/echo end`

test.before(async () => {
  if (!hasPrerequisites) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const flags = ['--detach', '--limit-memory', '16m', '--stop-grace-period', '0s']
  await skeinOk(
    node,
    'service',
    'create',
    ...flags,
    '--name',
    'web',
    '--user',
    String(UID),
    IMAGE,
    'sleep',
    '1000',
  )
  await skeinOk(node, 'service', 'create', ...flags, '--name', 'other', IMAGE, 'sleep', '1000')
  await swarm.untilRunning(node, 2)
})
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

async function startTrace(): Promise<RunningTrace> {
  const trace = new RunningTrace(node, '--json', 'web')
  await trace.until('the task', () => trace.records('attached').length === 1)
  return trace
}

/** Returns the daemon's CPU time and anonymous memory. */
function usage(): { readonly cpuMs: number; readonly anonymousMiB: number } {
  const [user, system] =
    readFileSync(`/proc/${node.pid}/stat`, 'utf8').split(') ')[1]?.split(' ').slice(11) ?? []
  const anonymousKiB = /RssAnon:\s*(\d+)/.exec(
    readFileSync(`/proc/${node.pid}/status`, 'utf8'),
  )?.[1]
  return { cpuMs: (Number(user) + Number(system)) * 10, anonymousMiB: Number(anonymousKiB) / 1024 }
}

/** Runs `action`, and describes what it cost the daemon. */
async function costOf(action: () => Promise<unknown>): Promise<string> {
  const before = usage()
  await action()
  const { cpuMs, anonymousMiB } = usage()
  return `${cpuMs - before.cpuMs} ms of CPU, ${(anonymousMiB - before.anonymousMiB).toFixed(1)} MiB`
}

/** Adds up a field over the daemon's eBPF objects. */
function bpfTotal(field: string): number {
  const pattern = new RegExp(String.raw`^${field}:\s*(\d+)`, 'm')
  return bpfDescriptors(node).reduce((sum, info) => sum + Number(pattern.exec(info)?.[1] ?? 0), 0)
}

traceTest('every event of a busy task is delivered or counted as lost', async (t) => {
  const count = 3000
  // The kernel measures the run time of eBPF programs for as long as this descriptor is open.
  const statistics = koffi.load('libbpf.so.1').func('int bpf_enable_stats(int type)')(0) as number
  t.teardown(() => closeSync(statistics))
  const runPrograms = async (task: string): Promise<void> => {
    const beforeNs = bpfTotal('run_time_ns')
    await skeinOk(
      node,
      'exec',
      task,
      '/bin/sh',
      '-c',
      `i=0; while [ $i -lt ${count} ]; do i=$((i+1)); /bin/true; done`,
    )
    t.log(
      `kernel time per exec in ${task}: ${Math.round((bpfTotal('run_time_ns') - beforeNs) / count)} ns`,
    )
  }
  t.log(
    `starting the first trace: ${await costOf(async () => (await startTrace())[Symbol.asyncDispose]())}`,
  )
  await until('no eBPF objects', () => Promise.resolve(bpfDescriptors(node).length === 0))

  await using trace = await startTrace()
  t.log(`kernel memory: ${Math.round(bpfTotal('memlock') / 1024)} KiB`)
  await runPrograms('other.1')
  const lost = (): number => trace.records('lost').reduce((sum, { Count }) => sum + Count, 0)
  const total = (): number => trace.records('exec').length + lost()
  const cost = await costOf(async () => {
    await runPrograms('web.1')
    await trace.until('all events', () => total() > count)
  })
  t.log(`sending ${count} events: ${cost}, ${lost()} lost`)
  t.is(total(), count + 1)
})

traceTest(
  'skein trace and bpftrace report the same programs, connections and OOM kills',
  async (t) => {
    // tracefs is mounted only for bpftrace.
    const mount = 'mount -t debugfs debugfs /sys/kernel/debug; exec bpftrace -B line -e "$0"'
    const bpftrace = spawn('unshare', ['--mount', 'sh', '-c', mount, BPFTRACE_PROGRAM], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const closed = once(bpftrace, 'close')
    t.teardown(async () => {
      bpftrace.kill('SIGKILL')
      await closed
    })
    let output = ''
    bpftrace.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
    await using trace = await startTrace()
    await trace.until('bpftrace', () => output.includes('alive'))

    const script = ['/bin/sh', '-c', WORKLOAD]
    await Promise.all(['web.1', 'other.1'].map((task) => skein(node, 'exec', task, ...script)))
    await trace.until(
      'the last event',
      () => output.includes('echo end') && trace.stdout.includes('"end"]'),
    )

    const ours = [
      ...trace.records('exec').map(({ PID, Path, Args }) => `exec ${PID} ${Path} ${Args[1]}`),
      ...trace
        .records('connect')
        .map(({ Protocol, PID, Address, Port }) => `${Protocol} ${PID} ${Address} ${Port}`),
      ...trace.records('oom').map(({ PID }) => `oom ${PID}`),
    ]
    const theirs = output.split('\n').filter((line) => /^(exec|tcp|oom) /.test(line))
    t.deepEqual(ours.toSorted(), theirs.toSorted())
    t.is(trace.records('connect').length, 200)
    t.deepEqual(
      trace.records('oom').map(({ Command }) => Command),
      ['dd', 'tail'],
    )
    t.log(`${ours.length} events agree`)
  },
)
