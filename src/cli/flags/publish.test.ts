/** Tests how the `--publish` flags set the label `skein.publish`, against a real API server. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { ApiClient } from '../../client/connection.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { formatPublication, publicationsOf } from '../../store/specs/published-addresses.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { manager, runInProcess } from '../testing/skein.ts'
import { parsePortBindings, parsePublish } from './publish.ts'

interface Result {
  readonly err: string
  /** The service's ports afterwards, in the short syntax. */
  readonly ports: string
  readonly label: string | undefined
}

/** Returns a function that runs `skein service …`. */
async function setUp(t: ExecutionContext): Promise<(line: string) => Promise<Result>> {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}` }
  return async (line) => {
    const { err } = await runInProcess(['service', ...line.split(' ')], environment)
    const spec = fixture.swarm.store.find('services', 'name', 'web')[0]?.spec ?? serviceSpec('')
    const ports = publicationsOf(spec).map(formatPublication).join(' ')
    return { err, ports, label: spec.Labels?.['skein.publish'] }
  }
}

test('--publish accepts an address or a subnet in every common spelling', (t) => {
  for (const [text, expected] of Object.entries({
    '127.0.0.1:8091:80': '127.0.0.1:8091:80',
    '127.0.0.1::53/UDP': '127.0.0.1::53/udp',
    '[0:0::1]:8091-8092:80-81': '[::1]:8091:80 [::1]:8092:81',
    '::1:8091:80': '[::1]:8091:80',
    '192.168.10.7/24:8091:80/sctp': '192.168.10.0/24:8091:80/sctp',
    '192.168.10.7/32:8091:80': '192.168.10.7:8091:80',
    '[FD00::/64]:8091:80': '[fd00::/64]:8091:80',
    '[fd00::]/64:8091:80': '[fd00::/64]:8091:80',
    'target=80,published=8091,host_ip=10.0.0.0/8': '10.0.0.0/8:8091:80',
    '0.0.0.0:8091:80': '8091:80',
    '[::]:8091:80': '8091:80',
  })) {
    t.is(parsePublish(text).map(formatPublication).join(' '), expected, text)
  }
  for (const address of [
    'localhost',
    '10.0.0',
    '10.0.0.0/33',
    '[::1',
    '[fe80::1]',
    '169.254.0.9',
  ]) {
    t.throws(() => parsePublish(`${address}:1:1`), { message: /not an IP address|link-local/ })
  }
})

test('a container accepts host_ip, but not a subnet', (t) => {
  t.deepEqual(parsePortBindings('target=80,published=81,host_ip=::1'), [
    { port: '80/tcp', HostIp: '::1', HostPort: '81' },
  ])
  t.throws(() => parsePortBindings('10.0.0.0/8:81:80'), { message: /invalid address/ })
})

test('ports and their addresses are added, replaced and removed together', async (t) => {
  const service = await setUp(t)
  const both = '127.0.0.1:81:80 [::1]:81:80'
  t.like(await service('create -d --name web -p 127.0.0.1:81:80 -p [::1]:81:80 -p 90 web:1'), {
    ports: `${both} 90`,
    label: '127.0.0.1:81:80,[::1]:81:80',
  })
  t.like(await service('update -d --publish-add 127.0.0.1::90 web'), {
    ports: `${both} 127.0.0.1::90`,
    err: '',
  })
  t.regex((await service('update -d --publish-rm 127.0.0.2:81:80 web')).err, /^cannot remove/)
  t.like(await service('update -d --publish-rm [::1]:81:80 --publish-rm 90 web'), {
    ports: '127.0.0.1:81:80',
    label: '127.0.0.1:81:80',
  })
  const relabel = '--label-add skein.publish=127.0.0.2:81:80 --publish-add 81:80'
  t.like(await service(`update -d ${relabel} web`), { ports: '127.0.0.2:81:80', err: '' })
  t.like(await service('update -d --publish-rm 127.0.0.2:81:80 web'), {
    ports: '',
    label: undefined,
  })
})

test('an update or rollback that opens a port on all addresses says so', async (t) => {
  const service = await setUp(t)
  const warning =
    'port 81:80 is now open on all addresses; it was published only as 127.0.0.1:81:80\n'
  await service('create -d --name web -p 82:80 -p 127.0.0.1:81:80 web:1')
  for (const line of ['update -d --publish-add 81:80', 'update -d --label-rm skein.publish']) {
    t.deepEqual(await service(`${line} web`), {
      ports: '82:80 81:80',
      label: undefined,
      err: warning,
    })
    t.like(await service('rollback -d web'), { ports: '82:80 127.0.0.1:81:80', err: '' })
  }
  t.like(await service('rollback -d web'), { err: warning })

  await service('create -d --name two -p 127.0.0.1:83:80 -p 127.0.0.1:84:80 web:1')
  const { err } = await service('update -d --label-rm skein.publish two')
  t.regex(err, /^port 83:80 .* only as 127\.0\.0\.1:83:80$/m)
})

test('addresses that cannot take effect are refused', async (t) => {
  const service = await setUp(t)
  for (const [flags, message] of Object.entries({
    '-p 81:80 -l skein.publish=127.0.0.1:82:80':
      /82:80 matches no port \(the service publishes 81:80\)/,
    '-p 81:80/udp -l skein.publish=127.0.0.1:81:80': /matches no port/,
    '-p 81:80 -l skein.publish=127.0.0.1': /is not ADDRESS:PUBLISHED:TARGET/,
    '-p 81:80 -l skein.publish=': /is empty/,
    '-p 80 -p 127.0.0.1::80': /also published/,
    '-p 127.0.0.1:81:80 -p 127.0.0.2:81:90': /duplicate published ports/,
    '--network host -p mode=host,published=80,target=80,host_ip=::1': /on network host/,
  })) {
    const { err, ports } = await service(`create -d --name web ${flags} web:1`)
    t.regex(err, message)
    t.is(ports, '')
  }
})

test('labels are not sent to a daemon that would ignore them', async (t) => {
  for (const [version, Labels] of [
    [{}, { 'skein.publish': '127.0.0.1:81:80' }],
    [{ SkeinVersion: '0.2.0' }, { 'skein.publish': '127.0.0.1:81:80' }],
    [{ SkeinVersion: '0.2.0' }, { 'skein.runtime': 'gvisor' }],
    [{ SkeinVersion: '0.2.0' }, { 'skein.devices': '/dev/gps' }],
    [{ SkeinVersion: '0.3.0' }, { 'skein.host-namespaces': 'pid' }],
  ] as const) {
    const spec = serviceSpec('web', 1, { Labels })
    const client = new ApiClient('old', 'service create')
    client.call = (_method, path) => Promise.resolve(path === '/version' ? version : t.fail(path))
    await t.throwsAsync(new SwarmApi(client).createService(spec), { message: /upgrade it/ })
  }
})
