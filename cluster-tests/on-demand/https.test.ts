/** Follows the HTTPS guide with the real Traefik and Pebble. */
import { X509Certificate } from 'node:crypto'
import { copyFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { NODES, LAPTOP } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'
import { Pebble } from '../harness/pebble.ts'
import { traefikImage } from '../harness/program-images.ts'

const GUIDE = 'https.md'
const LAPTOP_INDEX = MACHINES.indexOf(LAPTOP)

const missing =
  firstMissing('root', 'namespaces', 'nftables', 'overlays', 'busybox') ??
  firstMissing('openssl', 'pebble', 'traefik')

/** An HTTPS client on the laptop that trusts one certificate. */
function httpsClient(hosts: TestHosts, trusted: string) {
  const request = async (app: string, node: number) => {
    const name = `${app}.example.com`
    const [file = '', ...args] = [
      ...TestHosts.inside(hosts.names[LAPTOP_INDEX] ?? ''),
      ...['curl', '--silent', '--show-error', '--fail', '--noproxy', '*', '--max-time', '10'],
      ...['--cacert', trusted, '--write-out', '%{certs}'],
      ...['--resolve', `${name}:443:${hosts.addresses[node]}`, `https://${name}/`],
    ]
    const { code, stdout, stderr } = await run(file, args)
    if (code !== 0) throw new Error(`${name} through node ${node + 1}: ${stderr.trim()}`)
    const page = app === 'wiki' ? 'Welcome' : `This is ${app}`
    if (!stdout.startsWith(page)) throw new Error(`${name} answered: ${stdout}`)
    return new X509Certificate(stdout.slice(stdout.indexOf('-----BEGIN')))
  }
  return {
    /** Fetches an app's page through a node, and returns the certificate that was served. */
    request,
    untilServed: (app: string, node: number) =>
      until(`${app} to be served`, () => request(app, node), 60_000),
  }
}

/** Repeats a request until `change` has finished, and returns the errors. */
async function failuresDuring(request: () => Promise<unknown>, change: Promise<unknown>) {
  const failures: string[] = []
  const finished = new AbortController()
  const load = async () => {
    while (!finished.signal.aborted) await request().catch((error) => failures.push(String(error)))
  }
  await Promise.all([load(), change.finally(() => finished.abort())])
  return failures
}

/** Returns the index of a node that runs a proxy. */
async function proxyNode(cluster: GuideCluster): Promise<number> {
  const filters = JSON.stringify({ service: ['web_proxy'], 'desired-state': ['running'] })
  const { socket } = cluster.node(0)
  const [task] = (await api(socket, 'GET', `/tasks?filters=${encodeURIComponent(filters)}`)) as {
    NodeID: string
  }[]
  const format = ['--format', '{{.Description.Hostname}}']
  return NODES.indexOf(
    await skeinOk(cluster.node(0), 'node', 'inspect', ...format, task?.NodeID ?? ''),
  )
}

testUnless(missing)('the HTTPS guide works with certificates from secrets and ACME', async (t) => {
  using hosts = new TestHosts('https', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  const folder = cluster.home(LAPTOP)
  await cluster.formSwarm()
  cluster.hub.publishLayer('traefik:v3.7', traefikImage())
  await cluster.follow(GUIDE, 'Before you begin')

  await cluster.follow(GUIDE, '1.')
  t.regex(cluster.outputs('https://blog')[0] ?? '', /^This is blog$/m)
  t.regex(cluster.outputs('https://shop')[0] ?? '', /^This is shop$/m)
  t.regex(cluster.outputs('--head')[0] ?? '', /308 [^]*Location: https:\/\/blog\.example\.com\//)

  const certificate = join(folder, 'certificate.pem')
  const own = httpsClient(hosts, certificate)
  const update = skeinOk(cluster.node(0), 'service', 'update', '--force', 'web_blog')
  t.deepEqual(await failuresDuring(() => own.request('blog', 1), update), [], 'app update')

  await cluster.follow(GUIDE, '2.')
  const replaced = new X509Certificate(readFileSync(certificate))
  for (const node of NODES.keys())
    t.is((await own.request('shop', node)).fingerprint256, replaced.fingerprint256)

  const failed = await proxyNode(cluster)
  hosts.setLink(failed, 'down')
  for (const node of NODES.keys()) if (node !== failed) await own.untilServed('blog', node)
  hosts.setLink(failed, 'up')
  await cluster.untilReady(cluster.node(0), NODES.length)

  using pebble = new Pebble({
    directory: join(cluster.directory, 'pebble'),
    namespace: hosts.names[LAPTOP_INDEX] ?? '',
    address: hosts.addresses[LAPTOP_INDEX] ?? '',
    challengeAddress: hosts.addresses[2] ?? '',
  })
  await pebble.start()
  copyFileSync(pebble.serverCertificate, join(folder, 'acme-ca.pem'))
  // Keep the proxy off the node that receives the challenges.
  await skeinOk(cluster.node(0), 'node', 'update', '--availability', 'drain', 'node3')
  await cluster.follow(GUIDE, '3.')
  await cluster.follow(GUIDE, '4.')
  const acme = httpsClient(hosts, pebble.rootCertificate)
  for (const [node, app] of ['blog', 'shop', 'wiki'].entries())
    t.regex((await acme.untilServed(app, node)).issuer, /Pebble Intermediate CA/)

  const { serialNumber } = await acme.request('blog', 0)
  await skeinOk(cluster.node(0), 'service', 'update', '--force', 'web_proxy')
  t.is((await acme.untilServed('blog', 0)).serialNumber, serialNumber, 'kept across a restart')

  const host = await proxyNode(cluster)
  await cluster.node(host).kill('SIGKILL')
  t.is((await acme.request('blog', host)).serialNumber, serialNumber, 'served without a daemon')
})
