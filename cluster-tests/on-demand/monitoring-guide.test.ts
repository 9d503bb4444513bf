/**
 * Follows the monitoring guide. The machines cannot reach Docker Hub, so Prometheus's image is built
 * from this machine's Prometheus, and the demo image replaces Grafana's.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'
import { readExample } from '../../examples/monitoring/queries.ts'
import { ROOT, skeinOk, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { NOBODY, testRequiring } from '../../src/base/testing/needs.ts'
import { TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { LAPTOP } from '../guides/guide.ts'

const PREREQUISITES = ['root', 'namespaces', 'nftables', 'overlays', 'busybox'] as const

async function provideImages(cluster: GuideCluster): Promise<void> {
  const { services } = parse(readExample('stack.yml')) as {
    readonly services: Readonly<Record<'prometheus' | 'grafana', { readonly image: string }>>
  }
  const { directory } = cluster
  const program = execFileSync('which', ['prometheus'], { encoding: 'utf8' }).trim()
  const libraries = execFileSync('ldd', [program], { encoding: 'utf8' }).match(/\/\S+/g) ?? []
  const archive = join(directory, 'prometheus.tar')
  mkdirSync(join(directory, 'prometheus'))
  const options = ['--create', '--dereference', `--owner=nobody:${NOBODY}`, '--file', archive]
  execFileSync('tar', [...options, program, ...libraries, '-C', directory, 'prometheus'], {
    stdio: 'pipe',
  })
  const changes = ['-c', `ENTRYPOINT ["${program}"]`, '-c', `USER ${NOBODY}`]
  await skeinOk(cluster.node(0), 'image', 'import', ...changes, archive, services.prometheus.image)
  await cluster.loadImage()
  await skeinOk(cluster.node(0), 'image', 'tag', IMAGE, services.grafana.image)
}

const RECEIVER = `require('node:http')
  .createServer((request, response) => request.resume().on('end', () => response.end()))
  .listen(8000, () => console.log('listening'))`

/** Accepts webhook messages on port 8000 of a machine. */
async function startReceiver(namespace: string): Promise<Disposable> {
  const [file, ...args] = [...TestHosts.inside(namespace), process.execPath, '-e', RECEIVER]
  const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  await once(child.stdout, 'data')
  return { [Symbol.dispose]: () => void child.kill() }
}

testRequiring(...PREREQUISITES, 'openssl', 'prometheus').serial(
  'the commands of the monitoring guide work as typed',
  async (t) => {
    using hosts = new TestHosts('guide', '198.51.100', MACHINES.length)
    await using cluster = await GuideCluster.create(hosts)
    await cluster.formSwarm()
    await provideImages(cluster)
    const laptop = MACHINES.indexOf(LAPTOP)
    using _receiver = await startReceiver(at(hosts.names, laptop))
    const url = `http://${at(hosts.addresses, laptop)}:8000/\n`
    writeFileSync(join(cluster.home(LAPTOP), 'webhook-url'), url)
    symlinkSync(join(ROOT, 'examples/monitoring'), join(cluster.home(LAPTOP), 'monitoring'))

    await cluster.follow('monitoring.md')
    const autoscale = '--reserve-cpu 0.1 --label-add skein.autoscale=cpu:70%,min:2,max:10'
    await cluster.perform(LAPTOP, `skein service update ${autoscale} hello`)
    await cluster.perform(LAPTOP, 'skein explain hello')
    t.regex(cluster.outputs('skein status')[0] ?? '', /^Nodes: +3\/3 ready$/m)
    t.regex(cluster.outputs('skein stats')[0] ?? '', /^hello +3 /m)
    t.regex(cluster.outputs('skein explain')[0] ?? '', /autoscal/i)
    t.regex(cluster.outputs('/nodes/node2')[0] ?? '', /^skein_node_info\{.*node_name="node2"/)
    t.deepEqual(cluster.outputs('/readyz'), ['ok\n'])

    // Send the query from Grafana's container to the address of its data source.
    const [source] = /http:\S+/.exec(readExample('grafana-datasources.yml')) ?? []
    const query = ['wget', '-qO-', `${source}/api/v1/query?query=sum(up)`]
    await until('Prometheus to scrape three nodes', async () =>
      /,"3"\]/.test(await skeinOk(cluster.node(0), 'exec', 'monitoring_grafana.1', ...query)),
    )
  },
)
