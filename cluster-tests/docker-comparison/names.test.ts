/**
 * Compares name resolution with Docker's. Services use `dnsrr`, because dockerd needs IPVS for
 * virtual IPs.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'
import { queryFrom, startNameServer } from '../harness/dns-probe.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'
import { HOST_ADDRESS, UPSTREAM_DNS } from './machine.ts'

const compare = comparison('names', { swarm: true })

const OUTSIDE_NAMES = ['example.org', 'printer', 'tasks.org', 'tasks.example.com', 'nas.front']
const FAST_STOP = ['--no-healthcheck', '--stop-signal', 'KILL']

const RENAMED =
  'A renamed container resolves by its new name. dockerd 20.10 keeps the old one on a swarm node.'

function reverseQuery(address: string): string {
  return `${address.split('.').toReversed().join('.')}.in-addr.arpa PTR`
}

async function inspect(engine: Engine, container: string, field: string): Promise<string> {
  return await engine.ok('inspect', '--format', `{{${field}}}`, container)
}

/** Records each answer, with the keys of `aliases` in place of their values. */
async function recordAnswers(
  engine: Engine,
  { from, aliases }: { readonly from: string; readonly aliases: Readonly<Record<string, string>> },
  queries: readonly string[],
): Promise<void> {
  const mask = (text: string): string =>
    Object.entries(aliases).find(([, value]) => value === text)?.[0] ?? text
  const answers = await queryFrom(await inspect(engine, from, '.State.Pid'), queries)
  for (const [query, answer] of Object.entries(answers))
    engine.record(mask(query), typeof answer === 'string' ? answer : answer.map(mask).toSorted())
}

compare(
  'containers resolve each other and outside names at 127.0.0.11',
  async (engine) => {
    await using _upstream = await startNameServer(
      engine.machine.prefix,
      UPSTREAM_DNS,
      OUTSIDE_NAMES,
    )
    await engine.ok('network', 'create', '--subnet', '172.30.1.0/24', 'front')
    await engine.ok('network', 'create', '--subnet', '172.30.2.0/24', 'back')
    const start = (name: string, flags: string): Promise<string> =>
      engine.ok('run', '-d', ...FAST_STOP, '--name', name, ...flags.split(' '), IMAGE)
    const id = await start('db', '--network front --network-alias store --hostname sql')
    await start('app.v2', '--network front --network-alias store')
    await start('far', '--network back')
    const caller = { from: 'app.v2', aliases: {} }
    await recordAnswers(engine, caller, [
      ...['db', 'DB', 'store', 'sql', id.slice(0, 12), 'app.v2', 'far', 'nobody', 'tasks.db'],
      ...['db.front', 'sql.front', 'store.front', 'app.v2.front', 'db.back'],
      ...['db A tcp', 'db AAAA', 'db MX', reverseQuery('172.30.1.2'), reverseQuery('172.30.2.2')],
      ...OUTSIDE_NAMES,
    ])
    await engine.ok('network', 'connect', '--alias', 'near', 'back', 'app.v2')
    await engine.ok('rename', 'db', 'main')
    await recordAnswers(engine, caller, ['far', 'near', 'db', 'main', 'sql'])
    await engine.ok('network', 'disconnect', 'front', 'app.v2')
    await recordAnswers(engine, caller, ['far', 'far A tcp', 'sql'])
  },
  {
    'db #2': { reason: RENAMED, skein: 'NXDOMAIN' },
    main: { reason: RENAMED, skein: ['172.30.1.2'] },
  },
)

compare('a container can publish port 53 and reach the host at host-gateway', async (engine) => {
  await engine.ok('network', 'create', '--subnet', '172.30.1.0/24', 'front')
  const ports = ['-p', '53:53/udp', '-p', '53:80', '-p', '8080:80']
  await engine.check(
    'run',
    '-d',
    ...FAST_STOP,
    '--name',
    'dns',
    '--hostname',
    'dns',
    '--network',
    'front',
    ...ports,
    IMAGE,
  )
  const fetch = (url: string): string => `wget -qO- ${url} | grep -o 'replica dns'`
  await until('the published port to answer', async () => {
    return (await engine.shell(`busybox ${fetch(`${HOST_ADDRESS}:53`)}`)).code === 0
  })
  await recordAnswers(engine, { from: 'dns', aliases: {} }, ['dns', 'dns A tcp'])
  const hosts = ['--add-host', 'host:host-gateway', '--add-host', 'six=[fd00::1]']
  for (const network of ['bridge', 'front']) {
    const script = `grep six /etc/hosts; ${fetch('host:8080')}`
    await engine.check('run', '--rm', '--network', network, ...hosts, IMAGE, 'sh', '-c', script)
  }
})

const STACK = `
version: "3.8"
services:
  agent:
    image: ${IMAGE}
    hostname: "{{.Node.Hostname}}-{{.Task.Slot}}"
    healthcheck: {disable: true}
    stop_signal: KILL
    extra_hosts: ["host:host-gateway"]
    networks: {default: {aliases: [helper]}}
    deploy: {replicas: 2, endpoint_mode: dnsrr}
`

compare(
  'the tasks of a stack resolve each other (long)',
  async (engine) => {
    await using _upstream = await startNameServer(
      engine.machine.prefix,
      UPSTREAM_DNS,
      OUTSIDE_NAMES,
    )
    const file = join(engine.directory, 'stack.yml')
    writeFileSync(file, STACK)
    await engine.ok(
      'stack',
      'deploy',
      '--detach=false',
      '--resolve-image',
      'never',
      '-c',
      file,
      's',
    )
    const [first = '', second = ''] = (await engine.ok('ps', '--format', '{{.Names}}'))
      .split('\n')
      .toSorted()
    const field = '.NetworkSettings.Networks.s_default.IPAddress'
    const [one, two] = [await inspect(engine, first, field), await inspect(engine, second, field)]
    const shortId = (await inspect(engine, second, '.Id')).slice(0, 12)
    const aliases = { one, two, 'short ID': shortId, 'reverse of two': reverseQuery(two) }
    await recordAnswers(engine, { from: first, aliases }, [
      ...['agent', 's_agent', 'helper'].flatMap((name) => [name, `tasks.${name}`]),
      ...['agent.s_default', 'tasks.agent.s_default', 'tasks.agent A tcp', 'tasks.agent AAAA'],
      ...['node1-1', 'node1-2', 'node1-2.s_default', second, `${second}.s_default`, shortId],
      ...[reverseQuery(two), 's_agent.2', 'tasks.nobody', 'tasks.nobody.s_default', 'peers.agent'],
      ...OUTSIDE_NAMES,
    ])
    const hostsLine = '^[0-9.]*\thost$'
    engine.record(
      'host-gateway',
      await engine.docker('exec', first, 'grep', '-c', hostsLine, '/etc/hosts'),
    )
  },
  { 'peers.agent': { reason: 'Only Skein has this name.', skein: ['one', 'two'] } },
)
