import test from 'ava'
import type { NodeContainer } from '../../../containers/interfaces.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { RaftMetrics } from '../../../cluster/raft-metrics.ts'
import { SimulatedClock } from '../../../raft/runtime/in-memory/simulated-clock.ts'
import { balancerMetrics } from './balancer-metrics.ts'
import { collector, gauge, type Collector } from '../../../monitoring/collector.ts'
import { containerMetrics } from './container-metrics.ts'
import { raftMetrics } from './raft-metrics.ts'
import { SUCCESS, loadCollectors, openScraper } from './scraper.ts'
import { Exposition, documentedMetrics } from './testing/exposition.ts'
import type { MetricSources } from '../metric-sources.ts'
import * as features from '../../../daemon/features.ts'

/** Opens a scraper on just the sources that its collectors use. */
function scraperOf(
  collectors: readonly Collector<MetricSources>[],
  sources: object = {},
  api: object = {},
) {
  const clock = new SimulatedClock()
  const warnings: unknown[] = []
  const log = { ...silentLogger, warn: (fields: unknown) => warnings.push(fields) }
  const all: object = { ...sources, api: { clock, log, ...api } }
  const scrape = openScraper(all as MetricSources, collectors)
  return {
    clock,
    warnings,
    scrape: async () =>
      new Exposition(Buffer.from(await scrape((text) => Buffer.from(text))).toString()),
  }
}

function single(name: string, read: () => number | Promise<number>): Collector<MetricSources> {
  return collector<number, MetricSources>(name, read, [gauge(name, 'A test.', (value) => value)])
}

test('the reference page lists every metric with its type, and no others', async (t) => {
  const collectors = await loadCollectors(Object.values(features))
  t.deepEqual(
    [...documentedMetrics()].map(([name, { type }]) => `${name} ${type}`).toSorted(),
    [...collectors.flatMap(({ metrics }) => metrics), SUCCESS]
      .map(({ name, type }) => `${name} ${type}`)
      .toSorted(),
  )
})

test('concurrent scrapes share one reading, and a later scrape takes a new one', async (t) => {
  let reads = 0
  const { scrape } = scraperOf([single('reads', () => (reads += 1))])
  const together = await Promise.all([scrape(), scrape()])
  t.deepEqual(
    [...together, await scrape()].map((metrics) => metrics.value('reads')),
    [1, 1, 2],
  )
})

test('a collector that fails or hangs is left out, reported and logged once', async (t) => {
  const { scrape, clock, warnings } = scraperOf([
    single('good', () => 7),
    single('broken', () => Promise.reject(new Error('no such thing'))),
    single('stuck', () => Promise.withResolvers<number>().promise),
  ])
  for (let round = 0; round < 2; round += 1) {
    const [metrics] = await Promise.all([scrape(), clock.advance(5_000)])
    t.deepEqual(
      metrics.series.map(({ name, labels, value }) => [labels['collector'] ?? name, value]),
      [
        ['good', 7],
        ['good', 1],
        ['broken', 0],
        ['stuck', 0],
      ],
    )
  }
  t.like(warnings, [{ collector: 'broken' }, { collector: 'stuck' }])
  t.is(warnings.length, 2)
})

function standalone(id: string, Labels: object = {}): NodeContainer {
  const spec = { ContainerSpec: { Image: 'registry:5000/app:1@sha256:0123', Labels } }
  const container: object = {
    id,
    name: id,
    task: { serviceId: '', spec },
    local: { status: 'running' },
  }
  return container as NodeContainer
}

function containerScraper(list: () => readonly NodeContainer[]) {
  const count = { bytes: 1, packets: 1, errors: 0, dropped: 0 }
  const traffic = { received: count, sent: count }
  const usage = ({ id }: NodeContainer) =>
    id === 'exiting'
      ? Promise.reject(new SwarmError('FAILED_PRECONDITION', 'container exiting is not running'))
      : Promise.resolve({
          memoryBytes: 9,
          memoryCacheBytes: 2,
          networks: { eth0: traffic, veth1a2b: traffic },
        })
  return scraperOf([containerMetrics], {}, { containers: { list }, operations: { usage } }).scrape
}

test('a container that exits during a scrape counts as stopped', async (t) => {
  const metrics = await containerScraper(() => [standalone('exiting'), standalone('app')])()
  t.is(metrics.value('container_memory_working_set_bytes'), 7)
  t.is(metrics.value('engine_daemon_container_states_containers', { state: 'stopped' }), 1)
  t.is(metrics.value('skein_collector_success'), 1)
})

test("a container's own labels and interfaces are left out, and its stack is escaped", async (t) => {
  const labels = { password: 'hunter2', 'com.docker.stack.namespace': 'a"\\\nup 1' }
  const metrics = await containerScraper(() => [standalone('app', labels)])()
  t.deepEqual(
    metrics.all('container_network_receive_bytes_total').map((series) => series.labels),
    [
      {
        id: '/docker/app',
        name: 'app',
        image: 'registry:5000/app:1',
        container_label_com_docker_stack_namespace: String.raw`a\"\\\nup 1`,
        interface: 'eth0',
      },
    ],
  )
})

test("Raft's timings are exported as a cumulative histogram", async (t) => {
  const sink = new RaftMetrics()
  for (const seconds of [0.001, 0.004, 60]) sink.timing('raft_log_write_seconds', seconds)
  const member = () => ({ raftMetrics: sink, raft: { configuration: { servers: [] } } })
  const metrics = await scraperOf([raftMetrics], { member }).scrape()
  const bucket = (le: string): number =>
    metrics.value('skein_raft_log_write_seconds_bucket', { le })
  t.deepEqual(['0.001', '0.005', '10', '+Inf'].map(bucket), [1, 2, 2, 3])
  t.is(metrics.value('skein_raft_log_write_seconds_count'), 3)
  t.is(metrics.value('skein_raft_log_write_seconds_sum'), 60.005)
})

test("the kernel's counters are labelled with the names of the service and network", async (t) => {
  const names = new Map([
    ['s1', 'web'],
    ['n1', 'front'],
  ])
  const get = (_table: string, id: string) =>
    names.has(id) ? { spec: { Name: names.get(id) } } : undefined
  const balancer = () => ({
    driver: 'ipvs',
    failures: [],
    servers: [
      { id: 's1/n1', protocol: 'any', backends: [{ weight: 4 }, { weight: 0 }] },
      { id: 'removed/tcp/80', protocol: 'tcp', backends: [] },
    ],
    kernelCounters: [{ id: 's1/n1', totals: { connections: 3, inBytes: 10, outBytes: 20 } }],
  })
  const { scrape } = scraperOf(
    [balancerMetrics],
    { balancer },
    { context: () => ({ store: { get } }) },
  )
  const metrics = await scrape()
  const labels = { service: 'web', frontend: 'front' }
  t.is(metrics.value('skein_balancer_backends'), 1)
  t.is(metrics.value('skein_balancer_connections_total', labels), 3)
  t.is(metrics.value('skein_balancer_received_bytes_total', labels), 10)
  t.is(metrics.value('skein_balancer_sent_bytes_total', labels), 20)
})
