/**
 * A real Prometheus runs the configuration in `examples/monitoring/` against two managers and a
 * worker behind NAT. It knows the managers under one name, and never connects to the worker.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import {
  alertRules,
  dashboardQueries,
  readExample,
  usedMetrics,
} from '../../examples/monitoring/queries.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts, runInside } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { nodeIdOf } from '../harness/web.ts'

const TOKEN = '0123456789abcdef0123456789abcdef'
/** Indexes of the public hosts that run no daemon. */
const [ROUTER, MONITOR] = [2, 3]
const WEB_ADDRESS = '127.0.0.1:9090'

interface Sample {
  readonly metric: Readonly<Record<string, string>>
  readonly value: readonly [number, string]
}

interface Target {
  readonly labels: Readonly<Record<string, string>>
  readonly scrapeInterval: string
  readonly lastError: string
}

class Prometheus implements AsyncDisposable {
  readonly #namespace: string
  readonly #stop: () => Promise<unknown>

  /** Uses the example's files, with shorter intervals and the token in `directory`. */
  constructor(namespace: string, directory: string, managers: readonly string[]) {
    this.#namespace = namespace
    const configuration = readExample('prometheus.yml')
      .replaceAll(/: [23]0s$/gm, ': 4s')
      .replace(': 2m', ': 5s')
      .replace('/run/secrets/metrics_token', 'token')
    // Prometheus looks up its own host name when it starts.
    const entries = managers.map((address) => `${address} skein-manager\n`)
    const hosts = `127.0.0.1 ${hostname()}\n${entries.join('')}`
    const files = {
      'prometheus.yml': configuration,
      'alerts.yml': readExample('alerts.yml'),
      hosts,
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const script = `mount --bind hosts /etc/hosts && exec prometheus --config.file=prometheus.yml \
      --storage.tsdb.path=tsdb --web.listen-address=${WEB_ADDRESS}`
    const log = openSync(join(directory, 'prometheus.log'), 'a')
    const child = spawn(
      'unshare',
      ['--mount', ...TestHosts.inside(namespace), 'sh', '-c', script],
      {
        cwd: directory,
        stdio: ['ignore', log, log],
      },
    )
    closeSync(log)
    const exited = once(child, 'exit')
    this.#stop = () => {
      child.kill('SIGKILL')
      return exited
    }
  }

  get(path: string): unknown {
    const text = runInside(this.#namespace, 'curl', '-sSg', `http://${WEB_ADDRESS}/api/v1/${path}`)
    if (!text.startsWith('{"status":"success"')) throw new Error(`${path}: ${text}`)
    return (JSON.parse(text) as { readonly data: unknown }).data
  }

  query(expression: string): readonly Sample[] {
    const data = this.get(`query?query=${encodeURIComponent(expression)}`)
    return (data as { readonly result: readonly Sample[] }).result
  }

  targets(): readonly Target[] {
    const { activeTargets } = this.get('targets') as { readonly activeTargets: readonly Target[] }
    return activeTargets.toSorted((a, b) =>
      `${a.labels['hostname']}`.localeCompare(`${b.labels['hostname']}`),
    )
  }

  /** Waits until the result of a query has exactly one series for each of these nodes. */
  async untilNodes(expression: string, hostnames: string): Promise<void> {
    await until(`${expression} on ${hostnames}`, () => {
      const found = this.query(expression).map(({ metric }) => metric['hostname'] ?? '')
      return Promise.resolve(found.toSorted().join(' ') === hostnames)
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stop()
  }
}

async function checkRulesAndDashboard(t: ExecutionContext, prometheus: Prometheus): Promise<void> {
  // This metric has samples only while a site is offline.
  const metrics = usedMetrics().filter((name) => name !== 'skein_problems_included')
  for (const query of [...metrics, ...dashboardQueries()]) {
    // A healthy swarm has no problems, so remove the filter that hides zeros.
    const unfiltered = query.replace(/ > 0$/, '')
    await until(`data for ${query}`, () => Promise.resolve(prometheus.query(unfiltered).length > 0))
  }
  t.log(`${metrics.length} metrics and ${dashboardQueries().length} dashboard queries have data`)
  for (const { alert, expr } of alertRules()) t.notThrows(() => prometheus.query(expr), alert)
  const labels = prometheus.get('labels') as readonly string[]
  t.deepEqual(
    labels.filter((name) => name.startsWith('exported_')),
    [],
    'target labels must not hide others',
  )
}

testRequiring('root', 'namespaces', 'nftables', 'overlays', 'prometheus').serial(
  'Prometheus discovers and scrapes three nodes, one behind NAT, and survives losing a manager',
  async (t) => {
    using internet = new TestHosts('skt-m', '203.0.113', 4)
    using site = new TestHosts('skt-l', '192.168.1', 1)
    site.routeThrough(at(internet.names, ROUTER))
    const managers = internet.addresses.slice(0, 2)
    const hosts = {
      names: [...internet.names.slice(0, 2), ...site.names],
      addresses: [...managers, ...site.addresses],
    }
    const env: Record<string, string> = { SKEIN_METRICS_ADDR: '0.0.0.0:9323' }
    await using swarm = new HostSwarm(hosts, 3, [{ env }, { env }])
    const first = swarm.node(0)
    await t.throwsAsync(first.start(), { message: /require a token with --metrics-token-file/ })
    env['SKEIN_METRICS_TOKEN_FILE'] = join(swarm.directory, 'token')
    writeFileSync(env['SKEIN_METRICS_TOKEN_FILE'], `${TOKEN}\n`)
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await skeinOk(first, 'node', 'update', '--label-add', 'skein.link=metered', 'n3')
    t.regex(await skeinOk(first, 'info'), /^ Metrics: http:\/\/0\.0\.0\.0:9323$/m)

    await using prometheus = new Prometheus(at(internet.names, MONITOR), swarm.directory, managers)
    const limits = ['--limit-cpu', '0.5', '--limit-memory', '64M']
    await skeinOk(first, 'service', 'create', '--name', 'web', '--mode', 'global', ...limits, IMAGE)
    await prometheus.untilNodes('up == 1', 'n1 n2 n3')
    const ids = await Promise.all(swarm.daemons.map(nodeIdOf))
    t.deepEqual(
      prometheus
        .targets()
        .map(({ labels, scrapeInterval }) => [
          labels['instance'],
          labels['node_role'],
          scrapeInterval,
        ]),
      [
        [ids[0], 'manager', '4s'],
        [ids[1], 'manager', '4s'],
        [ids[2], 'worker', '5s'],
      ],
    )
    const infos = prometheus.query('skein_node_info')
    t.deepEqual(
      infos.map(({ metric }) => metric['node_id'] === metric['instance']),
      [true, true, true],
    )
    await prometheus.untilNodes('container_memory_working_set_bytes > 0', 'n1 n2 n3')
    await checkRulesAndDashboard(t, prometheus)

    // The first address of the name goes dead, and the remaining manager has no quorum.
    internet.setLink(0, 'down')
    await prometheus.untilNodes('up == 0', 'n1')
    await prometheus.untilNodes('skein_raft_has_leader == 0 and swarm_node_manager == 1', 'n2')
    await prometheus.untilNodes(`timestamp(node_load1) > ${Date.now() / 1000}`, 'n2 n3')
    await prometheus.untilNodes('count_over_time(node_load1[1h])', 'n1 n2 n3')
    await prometheus.untilNodes('ALERTS{alertname="SkeinNodeNotScraped"}', 'n1')
    await until('the quorum alert', () =>
      Promise.resolve(prometheus.query('ALERTS{alertname="SkeinQuorumLost"}').length === 1),
    )
    const get = (path: string): string =>
      internet.run(
        MONITOR,
        'curl',
        '-sS',
        '-w',
        '%{http_code}',
        '--oauth2-bearer',
        TOKEN,
        `http://${managers[1]}:9323${path}`,
      )
    t.is(get('/readyz'), 'degraded\n200')
    await until('n1 to be reported as down', () =>
      Promise.resolve(
        /^metrics of node n1: .*down or cut off.*\n503$/.test(get('/skein/metrics/nodes/n1')),
      ),
    )
  },
)
