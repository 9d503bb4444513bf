/**
 * Measures how quickly a node's balancer and DNS follow a neighbour's replica without a leader. Two
 * workers have lost their uplink. Each runs one replica, and a LAN client sends requests to `n1`.
 */
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startLoad } from '../../cluster-tests/harness/load-process.ts'
import { describeFailure, nowMs, type LoadReport } from '../../cluster-tests/harness/load.ts'
import { AT_SITE, Site, type SiteContainer } from '../../cluster-tests/harness/site.ts'
import { IMAGE } from '../../cluster-tests/harness/swarm.ts'
import { run, until } from '../../scripts/daemon-process.ts'
import { at, defined } from '../../src/base/assert.ts'
import { formatRange, markdownTable, summarise } from '../statistics.ts'

const PORTS = { plain: 8080, checked: 8081 } as const
type ServiceName = keyof typeof PORTS

/** As PID 1, httpd ignores SIGTERM, so an unhealthy replica answers throughout its grace period. */
const SERVER = 'mkdir -p /tmp/w; echo $TASK >/tmp/w/index.html; exec httpd -f -p 80 -h /tmp/w'
const HEALTH = '--health-interval 500ms --health-retries 1 --stop-grace-period 3s'.split(' ')
/** How long requests continue after DNS has changed, so that a slower balancer would show. */
const TRAILING_MS = 2_000

const { values } = parseArgs({
  options: { rounds: { type: 'string', default: '3' }, metered: { type: 'boolean' } },
})
const results = new Map<string, number[]>()
await using site = await Site.formed({ size: 2, role: 'worker' })
const neighbour = site.machine('n2')

function record(name: string, elapsedMs: number): void {
  results.set(name, [...(results.get(name) ?? []), elapsedMs])
  process.stdout.write(`${JSON.stringify({ name, elapsedMs: Math.round(elapsedMs) })}\n`)
}

async function create(name: ServiceName, ...flags: readonly string[]): Promise<void> {
  await site.ok(
    ...['service', 'create', '--name', name, '--mode', 'global', '--network', 'shop', ...AT_SITE],
    ...['--restart-delay', '4s', '--publish', `${PORTS[name]}:80`, ...flags],
    ...[IMAGE, 'sh', '-c', SERVER],
  )
  await untilResolves(name, 2)
}

function containerOn(node: string, service: ServiceName): SiteContainer | undefined {
  return site.containers(service).find((container) => container.node === node)
}

/** Returns the time at which a container on `n1` first got this many addresses. */
function untilResolves(service: ServiceName, count: number): Promise<number> {
  const { pid } = defined(containerOn('n1', 'plain'), 'a container')
  const lookup = ['busybox', 'nslookup', '-type=A', `tasks.${service}.`, '127.0.0.11']
  return until(`${count} addresses for ${service}`, async () => {
    const { stdout } = await run('nsenter', [`--target=${pid}`, '--net', ...lookup])
    return stdout.match(/^Name:/gm)?.length === count && nowMs()
  })
}

/** Sends requests while `action` runs, and returns its result with the client's report. */
async function underLoad<T>(
  service: ServiceName,
  action: () => Promise<T>,
): Promise<[T, LoadReport]> {
  const options = { clients: 3, timeoutMs: 300, pauseMs: 50 }
  const host = at(site.lan.addresses, 0)
  const load = startLoad({ wrapper: site.onClient, host, port: PORTS[service], options })
  try {
    await load.started
    const result = await action()
    await sleep(TRAILING_MS)
    return [result, await load.stop()]
  } finally {
    await load.stop()
  }
}

async function measureLoss(
  name: string,
  service: ServiceName,
  fault: (container: SiteContainer) => unknown,
): Promise<void> {
  const container = defined(containerOn('n2', service), 'a container')
  const [startMs, { failures, responses }] = await underLoad(service, async () => {
    const faultMs = nowMs()
    const [, droppedMs] = await Promise.all([fault(container), untilResolves(service, 1)])
    record(`${name}: DNS`, droppedMs - faultMs)
    return faultMs
  })
  const answered = responses.filter(({ responseBody }) => responseBody.includes(container.task))
  const times = [
    ...failures.map(({ startedMs }) => startedMs),
    ...answered.map(({ lastMs }) => lastMs),
  ]
  record(`${name}: balancer`, Math.max(startMs, ...times) - startMs)
}

async function measureReturn(name: string): Promise<void> {
  const [{ task, startMs }, { responses, failures }] = await underLoad('plain', async () => {
    const booted = neighbour.start()
    const started = await until('a container', () => Promise.resolve(containerOn('n2', 'plain')))
    const seenMs = nowMs()
    record(`${name}: DNS`, (await untilResolves('plain', 2)) - seenMs)
    await booted
    return { task: started.task, startMs: seenMs }
  })
  const answered = responses.find(({ responseBody }) => responseBody.includes(task))
  record(`${name}: balancer`, defined(answered, 'an answer').firstMs - startMs)
  const failed = failures.map((failure) => describeFailure(failure, startMs))
  process.stdout.write(`${JSON.stringify({ name, failed })}\n`)
}

if (values.metered === true) await site.label('skein.link=metered')
await site.ok('network', 'create', 'shop')
await create('plain')
await create('checked', '--health-cmd', 'test ! -e /tmp/w/sick', ...HEALTH)
for (let round = 0; round < Number(values.rounds); round += 1) {
  await measureLoss('Crash', 'plain', ({ pid }) => {
    // In the first round, the nodes do not know yet that the leader is gone.
    site.setUplink('down')
    process.kill(pid, 'SIGKILL')
  })
  await measureReturn('Restart')
  await untilResolves('checked', 2)
  await measureLoss('Unhealthy', 'checked', ({ pid }) =>
    writeFileSync(`/proc/${pid}/root/tmp/w/sick`, ''),
  )
  await measureLoss('Power cut', 'plain', () => neighbour.cutPower())
  await measureReturn('Reboot')
}
const rows = [...results].map(([name, times]) => [name, formatRange(summarise(times), 1_000, 's')])
process.stdout.write(`${markdownTable([['Event', 'Time'], ...rows])}\n`)
