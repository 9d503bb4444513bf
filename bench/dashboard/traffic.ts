/** Measures the bytes that the overview exchanges with real daemons, through `skein ui`. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { DashboardProcess, TestBrowser, type Tab } from '../../cluster-tests/harness/browser.ts'
import { IMAGE, TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { api, skeinOk } from '../../scripts/daemon-process.ts'
import { pluralise } from '../../src/base/wording.ts'
import { progress } from '../session.ts'
import { CountingProxy, type ByteCounts } from './counting-proxy.ts'
import { buildBundle, isTerminal } from './bundle.ts'

const SUBNET = 108
const MANAGERS = 3
const REPLICAS = 3
/** Time for anything that the page loads late, and for the copies of the image to be made. */
const SETTLE_MS = 10_000

/** The overview in a new browser profile, with a counter on each side of `skein ui`. */
interface Overview {
  readonly tab: Tab
  readonly browserSide: CountingProxy
  readonly daemonSide: CountingProxy
  /** Everything that the page has requested, including WebSockets. */
  readonly requests: readonly URL[]
}

export async function measureFirstLoad(): Promise<string[][]> {
  const bundle = buildBundle()
  await using resources = new AsyncDisposableStack()
  const swarm = await startSwarm(resources, 1)
  const { browserSide, requests } = await openOverview(resources, swarm)
  const { toServer, toClient } = browserSide.take()
  const foreign = requests.filter(({ host }) => host !== `127.0.0.1:${browserSide.port}`)
  const files = requests.map(({ pathname }) => bundle.get(pathname))
  const hasTerminal = files.some((file) => file !== undefined && isTerminal(file))
  return [
    ['First load of the overview', 'Measured', 'Budget'],
    ['Received (bytes)', String(toClient), '150000'],
    ['Sent (bytes)', String(toServer), ''],
    ['Requests', String(requests.length), ''],
    ['Requests to other hosts', String(foreign.length), '0'],
    ['Terminal loaded', hasTerminal ? 'yes' : 'no', 'no'],
  ]
}

export async function measureQuietTraffic(options: {
  readonly nodes: number
  readonly seconds: number
}): Promise<string[][]> {
  const { nodes, seconds } = options
  await using resources = new AsyncDisposableStack()
  const swarm = await startSwarm(resources, nodes)
  const { tab, browserSide, daemonSide, requests } = await openOverview(resources, swarm)
  const requestCount = requests.length
  for (const proxy of [browserSide, daemonSide]) proxy.take()
  await sleep(1_000 * seconds)
  const rates = ({ toServer, toClient }: ByteCounts): string =>
    [toClient, toServer].map((bytes) => (bytes / seconds).toFixed(1)).join(' + ')
  const streams = requests.filter(({ protocol }) => protocol === 'ws:')
  return [
    [`Overview of ${pluralise(nodes, 'quiet node')}, ${seconds} s`, 'Measured', 'Budget'],
    ['Browser, received + sent (bytes/s)', rates(browserSide.take()), '1000'],
    ['API socket, received + sent (bytes/s)', rates(daemonSide.take()), ''],
    ['Streams opened', String(streams.length), '1'],
    ['Further requests', String(requests.length - requestCount), '0'],
    ['Nodes shown', String(await tab.page.locator('[data-node]').count()), ''],
  ]
}

/** Starts `size` daemons, one at a time, and a service. */
async function startSwarm(resources: AsyncDisposableStack, size: number): Promise<TestSwarm> {
  const swarm = resources.use(new TestSwarm(size, SUBNET))
  // Otherwise the survivors would slow down the clean-up by searching for the others.
  resources.defer(async () => void (await Promise.all(swarm.daemons.map((one) => one.kill()))))
  const first = swarm.node(0)
  await first.start()
  await skeinOk(first, 'swarm', 'init')
  const { JoinTokens: tokens } = (await api(first.socket, 'GET', '/swarm')) as {
    readonly JoinTokens: { readonly Manager: string; readonly Worker: string }
  }
  for (const [index, daemon] of swarm.daemons.entries().drop(1)) {
    if (index % 10 === 0) progress(`${index} of ${size} nodes have joined`)
    await daemon.start()
    await api(daemon.socket, 'POST', '/swarm/join', {
      JoinToken: index < MANAGERS ? tokens.Manager : tokens.Worker,
      RemoteAddrs: [first.options.listenAddress],
    })
  }
  await swarm.untilReady(first, size)
  await swarm.loadImage()
  const flags = ['--detach', '--name', 'web', '--replicas', String(REPLICAS)]
  await skeinOk(first, 'service', 'create', ...flags, IMAGE)
  await swarm.untilRunning(first, REPLICAS, 120_000)
  return swarm
}

async function openOverview(resources: AsyncDisposableStack, swarm: TestSwarm): Promise<Overview> {
  const socket = join(swarm.directory, 'counted.sock')
  const daemonSide = resources.use(
    await CountingProxy.start({ path: socket }, { path: swarm.node(0).socket }),
  )
  const link = new URL(resources.use(await DashboardProcess.start({ socket })).link)
  const host = link.hostname
  const browserSide = resources.use(
    await CountingProxy.start({ host, port: 0 }, { host, port: Number(link.port) }),
  )
  link.port = String(browserSide.port)
  const tab = await resources.use(await TestBrowser.launch()).newTab()
  const requests: URL[] = []
  tab.page.on('request', (request) => requests.push(new URL(request.url())))
  tab.page.on('websocket', (stream) => requests.push(new URL(stream.url())))
  await tab.page.goto(link.href)
  await tab.page.locator('[data-task]').first().waitFor()
  await sleep(SETTLE_MS)
  return { tab, browserSide, daemonSide, requests }
}
