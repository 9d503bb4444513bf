/** A small shop on five real daemons, which the screenshots show. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NODES = ['gateway', 'office', 'storeroom', 'till-1', 'till-2']
const IMAGES = [
  'web:2.3',
  'web:2.4',
  'orders:1.9',
  'cache:7',
  'db:17',
  'sensors:0.6',
  'printer:1.2',
]

/** Logs requests and uses a varying amount of CPU time, so that charts and logs have content. */
const BUSY = `trap exit TERM; serve & while :; do
  i=$$((RANDOM % 4000)); while [ $$i -gt 0 ]; do i=$$((i - 1)); done
  echo "GET /products/$$((RANDOM % 900 + 100)) 200 $$((RANDOM % 40 + 2))ms"
  [ $$((RANDOM % 9)) = 0 ] && echo "slow query: stock lookup took $$((RANDOM % 700 + 300))ms" >&2
  sleep 3 & wait $$!; done`

const idle = (image: string, deploy: object): object => ({ image: `shop/${image}`, deploy })

const EVERY_MINUTE = '*/1 * * * *'

const SHOP = {
  services: {
    web: {
      image: 'shop/web:2.3',
      command: ['sh', '-c', BUSY],
      environment: { SESSION_KEY: 'not-for-the-browser' },
      networks: ['front'],
      configs: ['web.conf'],
      ports: ['8080:80'],
      deploy: { replicas: 5, resources: { limits: { memory: '64M' } } },
    },
    orders: { ...idle('orders:1.9', { replicas: 3 }), networks: ['front', 'back'] },
    cache: { ...idle('cache:7', { replicas: 2 }), networks: ['back'] },
    db: {
      ...idle('db:17', {
        placement: { constraints: ['node.role == manager'] },
        resources: { limits: { cpus: '1', memory: '256M' }, reservations: { memory: '64M' } },
        labels: {
          'skein.backup': EVERY_MINUTE,
          'skein.backup.repository': 'backups',
          'skein.volumes.copy': EVERY_MINUTE,
        },
      }),
      environment: {
        DB_NAME: 'shop',
        DB_USER: 'shop',
        DB_PASSWORD_FILE: '/run/secrets/db-password',
      },
      networks: ['back'],
      secrets: ['db-password'],
      volumes: ['data:/data', { type: 'tmpfs', target: '/tmp', tmpfs: { size: '16M' } }],
    },
    report: {
      ...idle('orders:1.9', { labels: { 'skein.schedule': EVERY_MINUTE } }),
      command: ['sleep', '2'],
      networks: ['back'],
    },
    sensors: {
      ...idle('sensors:0.6', { mode: 'global' }),
      networks: ['back'],
      volumes: ['readings:/data'],
    },
  },
  networks: { front: {}, back: {} },
  volumes: { data: {}, readings: {} },
  secrets: { 'db-password': { file: 'password.txt' } },
  configs: { 'web.conf': { file: 'web.conf' } },
}

/** Creates the hosts and their daemons, which `resources` removes again. */
export function createDemoSwarm(resources: AsyncDisposableStack): TestSwarm {
  const hosts = resources.use(new TestHosts('shop', '10.118.0', NODES.length))
  return resources.use(
    new HostSwarm(
      hosts,
      NODES.length,
      NODES.map((name) => ({ name })),
    ),
  )
}

/** Forms the swarm, deploys the shop and updates it once. */
export async function populate(swarm: TestSwarm): Promise<void> {
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  const run = (...args: string[]): Promise<string> => skeinOk(swarm.node(0), ...args)
  for (const image of IMAGES) await run('tag', IMAGE, `shop/${image}`)
  await run('node', 'update', '--label-add', 'skein.link=metered', 'till-2')
  await run('node', 'update', '--label-add', 'zone=shop-floor', 'till-1')
  const file = (name: string): string => join(swarm.directory, name)
  writeFileSync(file('password.txt'), 'not-for-the-browser')
  writeFileSync(file('web.conf'), 'workers 2\n')
  writeFileSync(file('stack.yml'), JSON.stringify(SHOP))
  const repository = { RESTIC_REPOSITORY: file('backups'), RESTIC_PASSWORD: 'not-for-the-browser' }
  execFileSync('restic', ['init', '--quiet', '--no-cache'], {
    env: { ...process.env, ...repository },
  })
  writeFileSync(
    file('backups.env'),
    Object.entries(repository)
      .map((pair) => pair.join('='))
      .join('\n'),
  )
  await run('secret', 'create', 'backups', file('backups.env'))
  await run('stack', 'deploy', '--compose-file', file('stack.yml'), 'shop')
  const update = [
    '--image',
    'shop/web:2.4',
    '--env-add',
    'THEME=winter',
    '--update-parallelism',
    '0',
  ]
  await run('service', 'update', ...update, 'shop_web')
}

/** Starts two more swarms of one node, with different versions. A third is never started. */
export async function createOtherShops(
  resources: AsyncDisposableStack,
): Promise<Record<string, Daemon>> {
  const swarms = resources.use(new TestSwarm(3, 118))
  for (const [index, image] of ['shop/web:2.4', 'shop/web:2.3'].entries()) {
    const daemon = swarms.node(index)
    const file = join(swarms.directory, 'stack.yml')
    writeFileSync(file, JSON.stringify({ services: { web: { image } } }))
    await daemon.start()
    await skeinOk(daemon, 'swarm', 'init')
    await swarms.loadImage(daemon)
    await skeinOk(daemon, 'tag', IMAGE, image)
    await skeinOk(daemon, 'stack', 'deploy', '--compose-file', file, 'shop')
  }
  return { airport: swarms.node(0), market: swarms.node(1), station: swarms.node(2) }
}

/** Adds a service that no node can run, because none has the required label. */
export async function addStuckService(swarm: TestSwarm): Promise<void> {
  const flags = ['--detach', '--name', 'printer', '--constraint', 'node.labels.printer==true']
  await skeinOk(swarm.node(0), 'service', 'create', ...flags, 'shop/printer:1.2')
}

/** Cuts the power of a node and lets a service crash, and repairs both once the page shows them. */
export async function haveIncidents(
  swarm: TestSwarm,
  untilShown: (text: string) => Promise<void>,
): Promise<void> {
  const run = (...args: string[]): Promise<string> => skeinOk(swarm.node(0), 'service', ...args)
  await swarm.cutPower(swarm.node(4))
  await run(
    'update',
    '--detach',
    '--args',
    'false',
    '--restart-delay',
    '1s',
    '--update-failure-action',
    'continue',
    'shop_cache',
  )
  await untilShown('Node till-2 is down')
  await untilShown('Service shop_cache keeps crashing')
  await swarm.node(4).start()
  await run('rollback', 'shop_cache')
}
