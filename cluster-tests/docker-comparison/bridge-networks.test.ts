/** Compares bridge networks: subnets, addresses, driver options and links. */
import { until } from '../../scripts/daemon-process.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'
import { HOST_ADDRESS } from './machine.ts'

const compare = comparison('bridge-networks')

const BRIDGE = 'com.docker.network.bridge'
const SERVER = ['nc', '-ll', '-p', '80', '-e', 'echo']

/** Starts a container that answers on port 80 with its name. `flags` are separated by spaces. */
async function serve(engine: Engine, name: string, flags: string): Promise<void> {
  await engine.ok('run', '-d', '--name', name, ...flags.split(' '), IMAGE, ...SERVER, name)
}

async function createNetwork(engine: Engine, flags: string): Promise<void> {
  await engine.ok('network', 'create', ...flags.split(' '))
}

/** Records the output of a script in a container. */
async function checkIn(engine: Engine, name: string, script: string): Promise<void> {
  const { stdout } = await engine.docker('exec', name, 'sh', '-c', script)
  engine.record(`${name}: ${script}`, stdout)
}

/** Records whether the docker CLI succeeds. The engines word their errors differently. */
async function checkSucceeds(engine: Engine, command: string): Promise<void> {
  const { code } = await engine.docker(...command.split(' '))
  engine.record(`succeeds: ${command}`, code === 0)
}

/** Returns a command that prints what a server answers, or `unreachable`. */
function ask(host: string, port = 80): string {
  return `timeout 2 nc ${host} ${port} </dev/null 2>/dev/null || echo unreachable`
}

compare('IP ranges, auxiliary addresses, IPv6 and MAC addresses', async (engine) => {
  await createNetwork(
    engine,
    '--subnet 10.5.0.0/16 --ip-range 10.5.5.0/24 --gateway 10.5.0.254 --aux-address a=10.5.5.1 ' +
      '--ipv6 --subnet fd00:5::/64 --gateway fd00:5::1 -o com.docker.network.driver.mtu=1400 dual',
  )
  await serve(engine, 'one', '--network dual --hostname one')
  await serve(engine, 'two', '--network dual --link-local-ip 169.254.7.7')
  // The docker CLI refuses `--mac-address` with API versions before 1.44.
  const IPAMConfig = { IPv4Address: '10.5.9.9', IPv6Address: 'fd00:5::99' }
  await engine.request('POST', '/containers/create?name=fixed', {
    Image: IMAGE,
    Cmd: [...SERVER, 'fixed'],
    MacAddress: '02:42:00:00:00:99',
    HostConfig: { NetworkMode: 'dual' },
    NetworkingConfig: { EndpointsConfig: { dual: { IPAMConfig } } },
  })
  await engine.ok('start', 'fixed')
  const network = '{{json .IPAM.Config}} {{.EnableIPv6}} {{json .Options}}'
  await engine.check('network', 'inspect', '--format', network, 'dual')
  const members = '{{range .Containers}}{{println .Name .IPv4Address .IPv6Address}}{{end}}'
  const listed = await engine.ok('network', 'inspect', '--format', members, 'dual')
  engine.record('members', listed.split('\n').toSorted())
  const endpoint =
    '{{with .NetworkSettings.Networks.dual}}{{json .IPAMConfig}} {{.IPAddress}} {{.Gateway}} ' +
    '{{.GlobalIPv6Address}}/{{.GlobalIPv6PrefixLen}} {{.IPv6Gateway}}{{end}}'
  await engine.check('inspect', '--format', endpoint, 'one', 'two', 'fixed')
  await checkIn(engine, 'fixed', 'cat /sys/class/net/eth0/address /sys/class/net/eth0/mtu')
  await checkIn(engine, 'two', "ip -o -4 address show eth0 | awk '{ print $4 }' | sort")
  await checkIn(engine, 'one', "(ip route; ip -6 route) | awk '/default/ { print $3 }'")
  await checkIn(engine, 'one', 'grep -w one /etc/hosts')
  await checkIn(engine, 'one', `${ask('fd00:5::99')}; ${ask('10.5.9.9')}`)
  await checkIn(engine, 'one', "nslookup -type=aaaa fixed | awk '/fd00/ { print $2 }'")
  await checkIn(engine, 'one', "nslookup fd00:5::99 | awk '/name =/ { print $4 }'")
  for (const flags of ['--ip 10.5.5.1', '--ip6 fd00:5::99', '--ip6 fd00:6::1']) {
    await checkSucceeds(engine, `run --rm --network dual ${flags} ${IMAGE} true`)
  }
})

compare(
  'invalid settings are refused',
  async (engine) => {
    const create = async (Name: string, settings: object): Promise<void> => {
      const body = { Name, Driver: 'bridge', ...settings }
      const { status } = await engine.request('POST', '/networks/create', body)
      engine.record(Name, status === 201 ? 'created' : 'refused')
    }
    const ipam = (...Config: readonly object[]): object => ({ IPAM: { Config } })
    // dockerd 20.10 does not release the subnet of a refused network, so each gets its own.
    await create('range-outside', ipam({ Subnet: '10.3.0.0/24', IPRange: '10.7.0.0/25' }))
    await create('gateway-outside', ipam({ Subnet: '10.2.0.0/24', Gateway: '10.7.0.1' }))
    await create(
      'aux-outside',
      ipam({ Subnet: '10.1.0.0/24', AuxiliaryAddresses: { a: '10.7.0.1' } }),
    )
    await create('not-a-subnet', ipam({ Subnet: '10.6.0.0' }))
    await create('not-a-boolean', { Options: { [`${BRIDGE}.enable_icc`]: 'maybe' } })
    await create('not-an-address', { Options: { [`${BRIDGE}.host_binding_ipv4`]: 'here' } })
    await create('first', ipam({ Subnet: '10.6.0.0/24' }))
    await create('overlapping', ipam({ Subnet: '10.6.0.0/16' }))
    await create('two-subnets', ipam({ Subnet: '10.8.0.0/24' }, { Subnet: '10.9.0.0/24' }))
    await create('ipv6-without-subnet', { EnableIPv6: true })
    await create('unknown-option', { Options: { [`${BRIDGE}.enable_ic`]: 'false' } })
    const IPAM = { Options: { colour: 'red' } }
    const created = await engine.request('POST', '/networks/create', { Name: 'tuned', IPAM })
    engine.record('ipam-options', [created.status, (created.body as { Warning: string }).Warning])
    await checkSucceeds(engine, `create --network host --link db ${IMAGE}`)
    await checkSucceeds(engine, `create --link missing ${IMAGE}`)
  },
  {
    'range-outside': {
      reason: 'An IP range must be in its subnet, as in Docker 25 and later.',
      skein: 'refused',
    },
    'two-subnets': { reason: 'A network can have several subnets.', skein: 'created' },
    'ipv6-without-subnet': {
      reason: 'The network gets a unique local subnet, as in Docker 27 and later.',
      skein: 'created',
    },
    'ipam-options': {
      reason: 'Neither engine uses IPAM options, and Skein says so.',
      skein: [201, 'network tuned: IPAM options have no effect'],
    },
    'unknown-option': {
      reason: 'A misspelt option is refused, because ignoring it could leave a network open.',
      skein: 'refused',
    },
  },
)

compare('driver options take effect', async (engine) => {
  const options = [
    `${BRIDGE}.name=br-quiet`,
    `${BRIDGE}.enable_icc=false`,
    `${BRIDGE}.host_binding_ipv4=127.0.0.1`,
    'com.docker.network.container_iface_prefix=net',
  ]
  await createNetwork(engine, `--subnet 10.4.0.0/24 -o ${options.join(' -o ')} quiet`)
  await serve(engine, 'one', `--network quiet -p 8080:80 -p ${HOST_ADDRESS}:8081:80`)
  await serve(engine, 'two', '--network quiet')
  await engine.check('port', 'one')
  await checkIn(engine, 'two', `ls /sys/class/net | grep -e net -e eth; ${ask('one')}`)
  for (const name of ['one', 'two']) await checkIn(engine, name, ask(HOST_ADDRESS, 8081))
  const targets = [ask('127.0.0.1', 8080), ask(HOST_ADDRESS, 8080), ask(HOST_ADDRESS, 8081)]
  const fromHost = await engine.shell(targets.join('; ').replaceAll(' nc ', ' busybox nc '))
  engine.record('published ports', fromHost.stdout)
  const bridge = await engine.shell("ip -o -4 address show br-quiet | awk '{ print $4 }'")
  engine.record('address of the bridge', bridge.stdout)
})

compare(
  'links on the default network',
  async (engine) => {
    await serve(engine, 'db', '--hostname dbhost --expose 80 --expose 53/udp -e SECRET=x')
    await serve(engine, 'web', '--link db:my-store')
    const masked = "sed 's/172[.0-9]*/ADDRESS/' | sort"
    await checkIn(engine, 'web', `(env | grep ^MY_STORE; grep store /etc/hosts) | ${masked}`)
    await checkIn(engine, 'web', ['my-store', 'db', 'dbhost'].map((name) => ask(name)).join('; '))
    await engine.check('inspect', '--format', '{{json .HostConfig.Links}}', 'web')
    await engine.ok('stop', '-t', '0', 'db')
    await checkSucceeds(engine, `run --rm --link db ${IMAGE} true`)
    // Another container takes the address, so the linked one returns with a new one.
    await serve(engine, 'other', '--network bridge')
    await engine.ok('start', 'db')
    await until('the link to follow the container', async () => {
      return (await engine.ok('exec', 'web', 'sh', '-c', ask('my-store'))) === 'db'
    })
    await engine.ok('rm', '-f', 'db')
    await checkSucceeds(engine, 'restart -t 0 web')
  },
  {
    'succeeds: restart -t 0 web': {
      reason: 'A container still starts after the container that it links to is removed.',
      skein: true,
    },
  },
)

compare('links on a user-defined network', async (engine) => {
  await createNetwork(engine, 'front')
  await serve(engine, 'web', '--network front --link db:store')
  await serve(engine, 'db', '--network front')
  await checkIn(engine, 'web', `${ask('store')}; env | grep -c ^STORE`)
  await checkIn(engine, 'db', ask('store'))
  const format = '{{json .HostConfig.Links}} {{json .NetworkSettings.Networks.front.Links}}'
  await engine.check('inspect', '--format', format, 'web')
})
