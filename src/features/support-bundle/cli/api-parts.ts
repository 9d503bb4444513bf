/** Collects the parts of a bundle that the daemon's API provides. */
import { text as readText } from 'node:stream/consumers'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import { withIncluded } from '../../../api/problems/problem.ts'
import type { StatusReport } from '../../../api/problems/status-report.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import type { InfoJson } from '../../../api/system/info-json.ts'
import { errorText } from '../../../base/errors.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'
import type { ApiClient, Query } from '../../../client/connection.ts'
import { ACCESS_HEADER } from '../../../http/callers.ts'
import type { TimelineJson } from '../../timeline/api-types.ts'
import { strings, type AllowList } from './allow-list.ts'
import type { Bundle } from './bundle.ts'
import * as objects from './object-fields.ts'
import * as reports from './report-fields.ts'

/** Over SSH, each request takes a session, and sshd allows ten by default. */
const CONCURRENT_REQUESTS = 4

/** Limits on the parts that take one request for each node or service. */
const METRICS_NODES_MAX = 20
const EXPLAINED_SERVICES_MAX = 20

/** The timeout of a request starts once it has left the queue. */
const NEVER_ABORTED = new AbortController().signal

export interface ApiOptions {
  /** In Unix seconds. */
  readonly since: string
  readonly timeoutMs: number
}

type Source = readonly [file: string, description: string, allowed: AllowList, path: string, Query?]

/** Metrics have only names and fixed words as labels. */
const METRICS = strings((text) => text)

export class ApiParts {
  readonly #client: ApiClient
  readonly #bundle: Bundle
  readonly #options: ApiOptions
  readonly #requests = new Semaphore(CONCURRENT_REQUESTS)

  constructor(client: ApiClient, bundle: Bundle, options: ApiOptions) {
    this.#client = client
    this.#bundle = bundle
    this.#options = options
  }

  /** Resolves to the daemon's description of itself, if it gives one. */
  async collect(): Promise<InfoJson | undefined> {
    if (!(await this.#add(['version.json', "The daemon's version", objects.VERSION, '/version']))) {
      this.#bundle.addMissing('the state of the node and the swarm', 'the daemon did not answer')
      return undefined
    }
    const info = await this.#add<InfoJson>([
      'info.json',
      'The node, as in "skein info"',
      objects.INFO,
      '/info',
    ])
    await Promise.all([this.#collectNode(info), this.#collectTimeline(), this.#collectSwarm(info)])
    return info
  }

  async #collectNode(info: InfoJson | undefined): Promise<void> {
    // The stream of events ends when the node's clock passes `until`, whatever this machine's says.
    const until = String(Date.parse(info?.SystemTime ?? '') / 1000)
    const since = String(Math.min(Number(this.#options.since), Number(until)))
    const sources: readonly Source[] = [
      [
        'containers.json',
        "The node's containers",
        objects.CONTAINER,
        '/containers/json',
        { all: '1' },
      ],
      ['local-volumes.json', "The node's volumes", objects.LOCAL_VOLUMES, '/volumes'],
      ['networks.json', 'The networks', objects.NETWORK, '/networks'],
      ['links.json', "The node's links to the others", reports.LINK, '/skein/links'],
      ['metrics.txt', "The node's metrics, including Raft's state", METRICS, '/metrics'],
      [
        'events.jsonl',
        'Events since the daemon started',
        objects.EVENT,
        '/events',
        { since, until },
      ],
    ]
    await Promise.all(sources.map((source) => this.#add(source)))
  }

  async #collectTimeline(): Promise<void> {
    const { since } = this.#options
    const timeline = await this.#add<TimelineJson>([
      'timeline.json',
      'What happened, as in "skein timeline"',
      reports.TIMELINE,
      '/skein/timeline',
      { since },
    ])
    for (const { Node, Reason } of timeline?.Unanswered ?? []) {
      this.#bundle.addMissing(`the timeline of ${Node}`, Reason)
    }
  }

  async #collectSwarm(info: InfoJson | undefined): Promise<void> {
    const { since } = this.#options
    const sources: readonly Source[] = [
      ['tasks.json', 'Current and earlier tasks, with their errors', objects.TASK, '/tasks'],
      ['volumes.json', 'The volumes of all nodes', reports.VOLUMES, '/skein/volumes'],
      ['images.json', 'The images, and which nodes have them', reports.IMAGE, '/skein/images'],
      ['secrets.json', 'The names of the secrets', objects.SECRET_OR_CONFIG, '/secrets'],
      ['configs.json', 'The names of the configs', objects.SECRET_OR_CONFIG, '/configs'],
      ['mesh.json', 'The links between all nodes', reports.MESH, '/skein/mesh'],
      ['audit.jsonl', 'Who changed what', reports.AUDIT_EVENT, '/skein/audit', { since }],
      ['node-usage.json', 'Resource usage by node', reports.USAGE, '/skein/stats', { by: 'node' }],
      ['service-usage.json', 'Resource usage by service', reports.USAGE, '/skein/stats'],
      ['alerts.json', 'The delivery state of the webhooks', reports.WEBHOOK, '/skein/alerts'],
      ['upgrade.json', 'The latest upgrade of Skein', reports.ROLLOUT, '/skein/rollout'],
      ['floating-ips.json', 'The floating addresses', reports.FLOATING_IP, '/skein/floating-ips'],
    ]
    const [status, nodes = [], services = []] = await Promise.all([
      this.#add<StatusReport>([
        'status.json',
        'Health and problems: start here',
        reports.STATUS,
        '/skein/status',
      ]),
      this.#add<NodeJson[]>(['nodes.json', 'The nodes and their versions', objects.NODE, '/nodes']),
      this.#add<ServiceJson[]>([
        'services.json',
        'The services',
        objects.SERVICE,
        '/services',
        { status: '1' },
      ]),
      ...sources.map((source) => this.#add(source)),
    ])
    const troubled = new Set(withIncluded(status?.Problems ?? []).map(({ SubjectID }) => SubjectID))
    const others = nodes.filter(({ ID }) => ID !== info?.Swarm.NodeID)
    await Promise.all([this.#collectMetrics(others, troubled), this.#explain(services, troubled)])
  }

  /** Managers come first, because they have Raft's state, and then nodes with a problem. */
  async #collectMetrics(nodes: readonly NodeJson[], troubled: ReadonlySet<string>): Promise<void> {
    const rank = ({ ID, Spec }: NodeJson): number =>
      Spec.Role === 'manager' ? 0 : troubled.has(ID) ? 1 : 2
    const sources = nodes
      .toSorted((a, b) => rank(a) - rank(b))
      .map(({ ID, Description }): Source => {
        // Host names need not be unique.
        const file = `metrics/${fileName(Description.Hostname)}-${fileName(ID).slice(0, 6)}.txt`
        return [file, "Another node's metrics", METRICS, `/skein/metrics/nodes/${ID}`]
      })
    await this.#addFirst(sources, METRICS_NODES_MAX)
  }

  async #explain(services: readonly ServiceJson[], troubled: ReadonlySet<string>): Promise<void> {
    const sources = services
      .filter(({ ID, ServiceStatus: counts }) => {
        return troubled.has(ID) || (counts?.RunningTasks ?? 0) < (counts?.DesiredTasks ?? 0)
      })
      .map(({ ID, Spec }): Source => {
        const file = `explain/${fileName(Spec.Name)}.json`
        return [file, 'As in "skein explain"', reports.EXPLANATION, '/skein/explain', { name: ID }]
      })
    await this.#addFirst(sources, EXPLAINED_SERVICES_MAX)
  }

  async #addFirst(sources: readonly Source[], limit: number): Promise<void> {
    for (const [file] of sources.slice(limit)) {
      this.#bundle.addMissing(file, `a bundle holds at most ${limit} files of this kind`)
    }
    await Promise.all(sources.slice(0, limit).map((source) => this.#add(source)))
  }

  /** Trusts the daemon to respond with a `T`. */
  #add<T>([file, description, allowed, path, query = {}]: Source): Promise<T | undefined> {
    return this.#bundle.collect({ file, description, allowed }, async () => {
      const body = await this.#requests.run(NEVER_ABORTED, () => this.#read(path, query))
      if (file.endsWith('.txt')) return body as T
      const values = parseLines(body)
      return (file.endsWith('.jsonl') ? values.flat() : values[0]) as T
    })
  }

  /** Asks as a read-only user, so that the daemon masks secrets before they leave the node. */
  async #read(path: string, query: Query): Promise<string> {
    const { timeoutMs } = this.#options
    const { endpoint } = this.#client
    // The search for a live manager has its own timeouts.
    if (typeof endpoint === 'object') await endpoint.socketPath()
    const signal = AbortSignal.timeout(timeoutMs)
    const options = { query, signal, headers: { [ACCESS_HEADER]: 'read' }, hasOwnConnection: false }
    try {
      return await readText(await this.#client.open('GET', path, options))
    } catch (error) {
      if (signal.aborted) {
        throw new ConnectionError(
          `no answer within ${timeoutMs / 1000} s; --timeout sets the limit`,
        )
      }
      if (error instanceof ApiError || error instanceof ConnectionError) throw error
      throw new ConnectionError(`the response broke off: ${errorText(error)}`)
    }
  }
}

/** Parses a response that has one JSON value on each line. */
function parseLines(body: string): unknown[] {
  try {
    return (body.match(/[^\n]+/g) ?? []).map((line): unknown => JSON.parse(line))
  } catch {
    // The parser's message would quote the response.
    throw new ConnectionError('the response is not valid JSON')
  }
}

/** Nodes choose their own names, which must not lead out of the folder. */
function fileName(name: string): string {
  return name.replaceAll(/[^\w.-]/g, '_')
}
