/**
 * Follows the migration guide's steps for Compose on a machine with a private dockerd, and runs the
 * commands with which a deployment offers to carry data over.
 */
import { mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { ROOT, SKEIN, run, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { EXIT_CHANGED } from '../../src/cli/dry-run/flags.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { HOST_ADDRESS, HOST_NAME, Machine } from '../docker-comparison/machine.ts'
import { readGuide } from '../guides/guide.ts'
import { appImages, canMakeAppImages } from '../harness/app-images.ts'
import { privateDockerd } from '../harness/peers/dockerd.ts'
import { TestSwarm } from '../harness/swarm.ts'

const GUIDE = 'migrate.md'
const SECTION = 'From Docker Compose'
const TIMEOUT_MS = 300_000
const DATA = '/var/lib/postgresql/data'

const missing =
  firstMissing('root', 'namespaces', 'nftables', 'overlays', 'docker', 'dockerd', 'compose-2') ??
  (canMakeAppImages() ? undefined : { need: 'debootstrap', reason: 'debootstrap is not installed' })
const migrationTest = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let shared: ReturnType<typeof startMachine> | undefined
test.after.always(() => resources.disposeAsync())

/** The web server answers with the number of orders. */
function project(source = 'data'): string {
  const query = 'psql -h db -U postgres -tAc "select count(*) from orders"'
  return JSON.stringify({
    services: {
      db: {
        image: 'postgres:debian',
        restart: 'always',
        environment: { POSTGRES_PASSWORD: 'secret' },
        volumes: [`${source}:${DATA}`],
        healthcheck: { test: 'pg_isready -h 127.0.0.1', interval: '1s' },
      },
      web: {
        image: 'debian:local',
        stop_signal: 'SIGKILL',
        environment: { PGPASSWORD: 'secret' },
        command: ['busybox', 'nc', '-ll', '-p', '80', '-e', 'sh', '-c', query],
        ports: ['8080:80'],
        depends_on: { db: { condition: 'service_healthy' } },
      },
    },
    volumes: { data: {}, renamed: {} },
  })
}

/** Starts Docker and Skein on one machine, where Docker has its usual socket. */
async function startMachine() {
  const machine = resources.use(await Machine.create())
  const docker = mkdtempSync(join(tmpdir(), 'skein-dockerd-'))
  const dockerd = privateDockerd(docker, machine.prefix)
  resources.defer(() => dockerd.remove())
  await dockerd.start()
  const dataRoot = join(docker, 'data')
  writeFileSync(join(docker, 'etc/daemon.json'), JSON.stringify({ 'data-root': dataRoot }))
  const program = { command: [SKEIN], flags: ['--hostname', HOST_NAME] }
  const settings = { wrapper: machine.prefix, listenAddress: `${HOST_ADDRESS}:2377`, program }
  const swarm = resources.use(new TestSwarm(1, 0, [settings]))
  await swarm.start()
  const home = join(swarm.directory, 'home')
  for (const name of ['cli-plugins', 'bin', 'shop'])
    mkdirSync(join(home, name), { recursive: true })
  symlinkSync(findTool('docker-compose') ?? '', join(home, 'cli-plugins/docker-compose'))
  symlinkSync(SKEIN, join(home, 'bin/skein'))
  const env = {
    PATH: `${home}/bin:${process.env['PATH'] ?? ''}`,
    DOCKER_CONFIG: home,
    DOCKER_HOST: `unix://${docker}/docker.sock`,
    SKEIN_HOST: `unix://${swarm.node(0).socket}`,
  }
  const shell = async (script: string, expected = 0): Promise<string> => {
    const args = [...machine.prefix, 'bash', '-eo', 'pipefail', '-c', `cd ${home}/shop\n${script}`]
    const { code, stdout, stderr } = await run('env', args, { env, timeoutMs: TIMEOUT_MS })
    if (code !== expected) throw new Error(`${script}: exit ${code}\n${stdout}${stderr}`)
    return stdout + stderr
  }
  await shell(`ln -s ${docker}/docker.sock /run/docker.sock; docker load -i ${appImages()}`)
  await shell(`skein swarm init --advertise-addr ${HOST_ADDRESS}`)
  const save = (text: string): void => writeFileSync(join(home, 'shop/compose.yaml'), text)
  const orders = (): Promise<string> =>
    until('the app to answer', async () => {
      return /^\d+/.exec(await shell(`cat </dev/tcp/${HOST_ADDRESS}/8080`))?.[0] ?? false
    })
  return { shell, save, orders, dataRoot, home }
}

/** Returns the commands that follow the first warning. */
function printedCommands(output: string): string {
  const commands = /deploy again:\n((?: {2}.*\n)+)/.exec(output)?.[1]
  if (commands === undefined) throw new Error(`no commands were printed:\n${output}`)
  return commands
}

migrationTest('a running project moves from Docker to Skein with its database', async (t) => {
  const { shell, save, orders, dataRoot } = await (shared ??= startMachine())
  save(project())
  await shell('docker compose up --detach --wait')
  const fill = 'create table orders as select generate_series(1, 100000)'
  await shell(`docker compose exec -T db psql -U postgres -c '${fill}'`)
  t.is(await orders(), '100000')

  const outputs: string[] = []
  for (const step of readGuide(GUIDE, SECTION).filter((each) => each.type === 'command')) {
    const line = step.line.replace('/var/lib/docker', dataRoot)
    outputs.push(await shell(line, line.endsWith('--dry-run') ? EXIT_CHANGED : 0))
  }
  const [, dryRun = '', , , deployment = '', query = ''] = outputs
  const guide = readFileSync(join(ROOT, 'docs/guides', GUIDE), 'utf8')
  const sample = /```text\n([^`]+)```/.exec(guide)?.[1] ?? 'a sample'
  t.true(dryRun.replaceAll(dataRoot, '/var/lib/docker').includes(sample), dryRun)
  t.notRegex(deployment, /WARNING/)
  t.regex(query, /^ 100000$/m)
  t.is(await orders(), '100000')

  await shell(`skein exec shop_db.1 psql -U postgres -c 'insert into orders values (0)'`)
  await shell('skein stack rm --detach=false shop; docker compose up --detach --wait')
  t.is(await orders(), '100000', 'Docker still has its own data')
})

migrationTest('the commands for Docker also work after a script has deployed', async (t) => {
  const { shell, orders } = await (shared ??= startMachine())
  await shell('docker compose stop web; skein volume rm shop_data')
  await shell(printedCommands(await shell('skein deploy')))
  t.notRegex(await shell('skein deploy'), /WARNING/)
  t.is(await orders(), '100000')
})

migrationTest('a terminal is asked, and the printed commands follow each change', async (t) => {
  const { shell, save, orders, home } = await (shared ??= startMachine())
  for (const source of [join(home, 'host'), join(home, 'other'), 'renamed']) {
    save(project(source))
    const asked = await shell(`echo n | script -qec 'skein deploy' /dev/null | tr -d '\\r'`, 1)
    t.regex(asked, /without this data\? \[y\/N\] .*Nothing was deployed/)
    await shell(printedCommands(asked))
    t.notRegex(await shell('skein deploy'), /WARNING/)
    t.is(await orders(), '100000', source)
  }
})

migrationTest('a renamed project, and then a refused folder, get their data', async (t) => {
  const { shell, save, orders } = await (shared ??= startMachine())
  await shell('skein service rm shop_web')
  await shell(printedCommands(await shell('skein deploy --dry-run store', EXIT_CHANGED)))
  t.notRegex(await shell('skein deploy store'), /WARNING/)
  t.is(await orders(), '100000')

  save(project('./folder'))
  await shell(printedCommands(await shell('skein deploy store', 1)))
  await shell('skein deploy store')
  t.is(await orders(), '100000')
})

migrationTest('a user at a terminal can choose to start without the data', async (t) => {
  const { shell, save } = await (shared ??= startMachine())
  await shell('skein stack rm --detach=false store shop')
  save(project())
  t.regex(await shell(`echo y | script -qec 'skein deploy fresh' /dev/null`), /y\/N[^]*converged/)
  t.regex(await shell('skein exec fresh_db.1 psql -U postgres -c "table orders"', 1), /not exist/)
})

migrationTest("a service that mounts Docker's socket is told how to get Skein's", async (t) => {
  const { shell, save } = await (shared ??= startMachine())
  const deploy = (source: string): Promise<string> => {
    const volumes = [`${source}:/var/run/docker.sock`]
    const proxy = { image: 'debian:local', command: 'sleep 1000', stop_signal: 'SIGKILL', volumes }
    save(JSON.stringify({ services: { proxy } }))
    return shell('skein deploy edge')
  }
  const warning = /Docker's socket on node1, .* mount (\S+):\/var\/run\/docker\.sock instead/
  const [, advised = ''] = warning.exec(await deploy('/var/run/docker.sock')) ?? []
  t.is(advised, '/run/skein/skein.sock')
  t.notRegex(await deploy(advised), /WARNING/)
  const inode = 'stat -c %d:%i'
  t.is(
    await shell(`skein exec edge_proxy.1 ${inode} /var/run/docker.sock`),
    await shell(`${inode} "\${SKEIN_HOST#unix://}"`),
  )
})
