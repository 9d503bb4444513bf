import { appendFile, mkdtemp, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { remainingDelayMs, restartDelayMs } from '../containers/standalone/restart-rule.ts'
import { systemClock } from '../base/clock.ts'
import { commandLine, mergeEnvironment } from '../runtime/shared/command-line.ts'
import {
  decodeProcessIdentity,
  isAlive,
  predatesNodeRestart,
  identifyProcess,
} from '../host/process-identity.ts'
import { formatProbeError } from '../runtime/shared/probe-run.ts'
import { gatewayOf, subnetOf } from '../base/ipv4.ts'
import { signalNumber } from '../formats/signals.ts'
import { Semaphore } from '../base/semaphore.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import type { LogLine, LogQuery } from '../runtime/output/task-log.ts'
import { readLines } from '../runtime/testing/log-lines.ts'
import { expandMount, expandTemplate } from '../store/specs/task-templates.ts'
import { taskNetworking } from './task-plan.ts'
import { buildTestImage } from '../runtime/testing/rootfs.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Network, NetworkAttachment } from '../store/tables/networks.ts'
import type { Node } from '../store/tables/nodes.ts'
import type { Task } from '../store/tables/tasks.ts'
import { nodeDraft, taskDraft } from '../store/testing/fixtures.ts'

test('Command replaces the entry point and arguments; Args replaces only the arguments', (t) => {
  const { config } = buildTestImage('/', { entrypoint: ['entry'], command: ['default'] })
  t.deepEqual(commandLine(config, { Image: '' }), ['entry', 'default'])
  t.deepEqual(commandLine(config, { Image: '', Args: ['a'] }), ['entry', 'a'])
  t.deepEqual(commandLine(config, { Image: '', Command: ['c'] }), ['c'])
  t.deepEqual(commandLine(config, { Image: '', Command: ['c'], Args: ['a'] }), ['c', 'a'])
  t.deepEqual(commandLine(config, { Image: '', Command: [''], Args: ['a'] }), ['a'])
  const emptyConfig = buildTestImage('/', { command: [] }).config
  t.throws(() => commandLine(emptyConfig, { Image: '' }), { code: 'INVALID_ARGUMENT' })
})

test('a task gets its node’s bridge and one interface per macvlan or ipvlan network', (t) => {
  const meta = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '' }
  const network = (spec: Partial<Network['spec']>, subnet?: string): Network => {
    const fields = subnet === undefined ? {} : { subnet }
    return { id: 'any', meta, spec: { Name: 'any', ...spec }, ...fields }
  }
  const mtu = { 'com.docker.network.driver.mtu': '1300' }
  const networks = new Map<string, Network>([
    ['front', network({ Options: mtu }, '10.96.0.0/24')],
    ['six', network({ EnableIPv6: true }, '10.98.0.0/24')],
    ['odd', network({ Options: { 'com.docker.network.driver.mtu': 'much' } }, '10.97.0.0/24')],
    ['wire', network({ Driver: 'macvlan', Options: { parent: 'eth0' } }, '192.168.7.0/25')],
    [
      'vlan',
      network({ Driver: 'ipvlan', Options: { parent: 'eth1', ipvlan_mode: 'l3' } }, '10.9.0.0/16'),
    ],
  ])
  const node: Node = { ...nodeDraft('0123456789', { subnet: '10.32.1.0/24' }), meta }
  const networking = (on: readonly NetworkAttachment[]): ReturnType<typeof taskNetworking> => {
    const task: Task = { ...taskDraft('task', { address: '10.32.1.2', networks: on }), meta }
    const networkOf = (id: string): Network | undefined => networks.get(id)
    return taskNetworking(task, node, { nameservers: ['10.32.1.1'], networkOf })
  }
  const on = (networkId: string, address?: string): NetworkAttachment => {
    return { networkId, aliases: [], ...(address === undefined ? {} : { address }) }
  }
  const simple = {
    cidr: '10.32.1.2/24',
    gateway: '10.32.1.1',
    bridge: 'sk23456789',
    nameservers: ['10.32.1.1'],
  }
  t.deepEqual(networking([]), simple)
  t.deepEqual(networking([on('odd'), on('unknown')]), simple)
  t.deepEqual(networking([on('front'), on('wire', '192.168.7.20'), on('vlan', '10.9.1.1')]), {
    ...simple,
    mtu: 1300,
    extras: [
      { kind: 'macvlan', parent: 'eth0', cidr: '192.168.7.20/25' },
      { kind: 'ipvlan', parent: 'eth1', cidr: '10.9.1.1/16', mode: 'l3' },
    ],
  })
  t.deepEqual(networking([on('six'), on('odd')]), { ...simple, hasIpv6: true })
  t.is(networking([on('none')]), undefined)
})

test('environments merge by name: later entries win and a bare name unsets a variable', (t) => {
  t.deepEqual(mergeEnvironment(['A=1', 'B=2'], ['A=3=4', 'B', 'C=']), ['A=3=4', 'C='])
})

test('templates can refer to the service, node, task and labels, and to nothing else', (t) => {
  const values = {
    service: { id: 's', name: 'web', labels: { tier: 'front' } },
    node: { id: 'n', hostname: 'host', os: 'linux', architecture: 'x86_64' },
    task: { id: 't', name: 'web.2.t', slot: '2' },
  }
  const text = '{{.Service.Name}}-{{ .Task.Slot }}-{{.Node.Hostname}}'
  t.is(expandTemplate(text, values), 'web-2-host')
  t.is(expandTemplate('{{index .Service.Labels "tier"}}', values), 'front')
  t.is(expandTemplate('{{join "." .Service.Name .Node.Platform.OS}}é', values), 'web.linuxé')
  const message = 'expanding template {{.Cluster.Key}}: unknown field'
  t.throws(() => expandTemplate('{{.Cluster.Key}}', values), { code: 'INVALID_ARGUMENT', message })
  t.throws(() => expandTemplate('{{constructor}}', values), { code: 'INVALID_ARGUMENT' })
})

test('a mount may have templates in its paths, and in a volume’s labels and options', (t) => {
  const values = {
    service: { id: 's', name: 'web', labels: {} },
    node: { id: 'n', hostname: 'host', os: 'linux', architecture: 'x86_64' },
    task: { id: 't', name: 'web.2.t', slot: '2' },
  }
  const mount = (slot: string): MountSpec => ({
    Type: 'volume',
    Source: `data-${slot}`,
    Target: `/data/${slot}`,
    VolumeOptions: { NoCopy: true, DriverConfig: { Name: 'local', Options: { o: `uid=${slot}` } } },
  })
  t.deepEqual(expandMount(mount('{{.Task.Slot}}'), values), mount('2'))
  t.deepEqual(expandMount({ Type: 'tmpfs', Target: '/t' }, values), { Type: 'tmpfs', Target: '/t' })
})

test('signals are parsed in Docker’s notation', (t) => {
  const names = ['SIGTERM', 'term', '15', 'SIGRTMIN+3', 'SIGRTMAX-1']
  t.deepEqual(names.map(signalNumber), [15, 15, 15, 37, 63])
  t.throws(() => signalNumber('SIGNONE'), { code: 'INVALID_ARGUMENT' })
  t.throws(() => signalNumber('SIGRTMIN+99'), { code: 'INVALID_ARGUMENT' })
  t.throws(() => signalNumber('65'), { code: 'INVALID_ARGUMENT' })
})

test('subnets and gateways are computed from CIDR notation', (t) => {
  t.is(subnetOf('10.1.2.3/24'), '10.1.2.0/24')
  t.is(subnetOf('192.168.255.77/20'), '192.168.240.0/20')
  t.is(gatewayOf('10.1.2.0/24'), '10.1.2.1')
})

test('a probe error is formatted as one line without the probe’s ID', (t) => {
  const id = 'c2sdean20yahd3i8cbmusfghz'
  const error = new Error(`process ${id}: unshare: refused\nCommand failed -:1\n`)
  t.is(formatProbeError(error), 'unshare: refused; Command failed -:1')
})

test('a process identity matches only if its start time and boot ID agree', (t) => {
  const identity = identifyProcess(process.pid)
  t.truthy(identity)
  if (identity === undefined) return
  t.true(isAlive(identity))
  t.false(isAlive({ ...identity, startTime: '1' }))
  t.false(isAlive({ ...identity, bootId: 'another boot' }))
  t.is(identifyProcess(2 ** 22 + 1), undefined)
  t.false(predatesNodeRestart(identity))
  t.true(predatesNodeRestart({ ...identity, startTime: '-1' }), 'the process is older than PID 1')
  t.true(predatesNodeRestart({ ...identity, bootId: 'another boot' }))
})

test('a process identity rejects PIDs such as 0, 1 and -1, which kill treats specially', (t) => {
  const identity = { pid: process.pid, startTime: '1', bootId: 'boot' }
  t.deepEqual(decodeProcessIdentity(identity), identity)
  for (const pid of [0, 1, -1, -7, 1.5, '7'])
    t.is(decodeProcessIdentity({ ...identity, pid }), undefined)
})

test('a semaphore admits callers in order, and a cancelled caller leaves the queue', async (t) => {
  const slots = new Semaphore(1)
  const order: string[] = []
  const open = Promise.withResolvers<void>()
  const never = new AbortController().signal
  const first = slots.run(never, async () => {
    await open.promise
    order.push('first')
  })
  const cancelled = new AbortController()
  const second = slots.run(cancelled.signal, () => Promise.resolve(order.push('second')))
  const third = slots.run(never, () => Promise.resolve(order.push('third')))
  cancelled.abort(new Error('changed my mind'))
  await t.throwsAsync(second, { message: 'changed my mind' })
  open.resolve()
  await Promise.all([first, third])
  t.deepEqual(order, ['first', 'third'])
})

async function withLog(
  body: (
    files: TaskFiles,
    read: (query?: LogQuery, finished?: () => boolean) => AsyncGenerator<LogLine>,
  ) => Promise<void>,
): Promise<void> {
  const files = new TaskFiles(await mkdtemp(join(tmpdir(), 'skein-agent-')))
  try {
    await body(files, (query = {}, finished = () => true) =>
      readLines(files, query, {
        clock: systemClock,
        isFinished: () => Promise.resolve(finished()),
      }),
    )
  } finally {
    await rm(files.directory, { recursive: true })
  }
}

async function collect(lines: AsyncIterable<LogLine>): Promise<string[]> {
  const result: string[] = []
  for await (const { stream, line } of lines) result.push(`${stream}:${line}`)
  return result
}

const LOG = `2026-01-01T10:00:00.000000001+00:00 stdout F one
2026-01-01T10:00:01.500000000+00:00 stderr P tw
2026-01-01T10:00:01.600000000+00:00 stderr F o
2026-01-01T12:00:02.000000000+02:00 stdout F three, with spaces
`

test('log lines keep their stream and time, and partial lines are joined', async (t) => {
  await withLog(async (files, read) => {
    await writeFile(files.log, LOG)
    t.deepEqual(await collect(read()), ['stdout:one', 'stderr:two', 'stdout:three, with spaces'])
    t.deepEqual(await collect(read({ tail: 1 })), ['stdout:three, with spaces'])
    t.deepEqual(await collect(read({ tail: 0 })), [])
  })
})

test('"since" compares times of any precision and zone', async (t) => {
  await withLog(async (files, read) => {
    await writeFile(files.log, LOG)
    t.deepEqual(await collect(read({ since: '2026-01-01T10:00:02Z' })), [
      'stdout:three, with spaces',
    ])
    t.deepEqual((await collect(read({ since: '2026-01-01T11:00:01.6+01:00' }))).length, 2)
  })
})

test('following a log survives truncation and rotation, and stops when the task ends', async (t) => {
  await withLog(async (files, read) => {
    await writeFile(files.log, LOG)
    let finished = false
    const lines = read({ follow: true, tail: 1 }, () => finished)
    const next = async (): Promise<string | undefined> => {
      const result = await lines.next()
      return result.done === true ? undefined : result.value.line
    }
    t.is(await next(), 'three, with spaces')
    const first = next()
    await appendFile(files.log, '2026-01-01T10:00:05Z stdout F fo')
    await appendFile(files.log, 'ur\n')
    t.is(await first, 'four')
    const second = next()
    await truncate(files.log, 0)
    await appendFile(files.log, '2026-01-01T10:00:06Z stdout F five\n')
    t.is(await second, 'five')
    const [third, fourth] = [next(), next()]
    await appendFile(files.log, '2026-01-01T10:00:07Z stdout F last of the old file\n')
    await writeFile(`${files.log}.tmp`, '2026-01-01T10:00:08Z stdout F first of the new one\n')
    await rename(`${files.log}.tmp`, files.log)
    t.deepEqual(await Promise.all([third, fourth]), [
      'last of the old file',
      'first of the new one',
    ])
    finished = true
    t.is(await next(), undefined)
  })
})

test('the shell monitor’s raw logs are read one stream at a time', async (t) => {
  await withLog(async (files, read) => {
    await writeFile(files.rawLog('stdout'), 'a\nb\n')
    await writeFile(files.rawLog('stderr'), 'c\n')
    t.deepEqual(await collect(read()), ['stdout:a', 'stdout:b', 'stderr:c'])
    t.deepEqual(await collect(read({ tail: 1 })), ['stdout:b', 'stderr:c'])
  })
})

test('a container’s restart delay grows, and is reset once it has run for a while', (t) => {
  const always = { name: 'always', attemptsMax: 0 } as const
  const ended = { exitCode: 0, ranMs: 5, restartCount: 0, delayMs: 0 }
  t.is(restartDelayMs(always, ended), 100)
  t.is(restartDelayMs(always, { ...ended, delayMs: 400 }), 800)
  t.is(restartDelayMs(always, { ...ended, delayMs: 100_000 }), 115_000)
  t.is(restartDelayMs(always, { ...ended, delayMs: 50_000, ranMs: 10_000 }), 100_000)
  t.is(restartDelayMs(always, { ...ended, delayMs: 50_000, ranMs: 120_000 }), 100)
  t.is(remainingDelayMs(100_000, 10_000), 90_000)
  t.is(remainingDelayMs(800, 10_000), 100)
  const onFailure = { name: 'on-failure', attemptsMax: 2 } as const
  t.is(restartDelayMs(onFailure, ended), undefined)
  t.is(restartDelayMs(onFailure, { ...ended, exitCode: 1, restartCount: 1 }), 100)
  t.is(restartDelayMs(onFailure, { ...ended, exitCode: 1, restartCount: 2 }), undefined)
  t.is(restartDelayMs({ name: 'no', attemptsMax: 0 }, { ...ended, exitCode: 1 }), undefined)
})
