/** Tests that values which would corrupt /etc/hosts, /etc/hostname or resolv.conf are rejected. */
import test from 'ava'
import { serviceDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { decodeContainerCreate } from '../containers/schemas/container-create.ts'
import { send } from '../testing/client.ts'
import { createService, startManagerFixture } from '../testing/manager-steps.ts'

const template = (container: object): object => ({
  TaskTemplate: { ContainerSpec: { Image: 'web:1', ...container } },
})

test('a service is rejected with an error that names the setting and the invalid value', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  for (const [container, start] of [
    [{ DNSConfig: { Nameservers: ['10.0.0.1\nend'] } }, 'DNS server "10.0.0.1\\nend"'],
    [{ DNSConfig: { Nameservers: ['dns.example'] } }, 'DNS server "dns.example"'],
    [{ DNSConfig: { Search: ['a\nnameserver 10.0.0.1'] } }, 'DNS search domain "a\\nnameserver'],
    [{ DNSConfig: { Options: ['ndots:1\r'] } }, 'DNS option "ndots:1\\r"'],
    [{ Hosts: ['10.0.0.1 db\n10.0.0.2 bank'] }, 'extra host "10.0.0.1 db\\n'],
    [{ Hosts: ['db:10.0.0.1'] }, 'extra host "db:10.0.0.1"'],
    [{ Hostname: 'web\n10.0.0.2 bank' }, 'hostname "web\\n'],
    [{ Hostname: '{{ .Node.ID }} bank' }, 'hostname "{{ .Node.ID }} bank"'],
  ] as const) {
    const response = await createService(fixture, { Name: 'web', ...template(container) })
    t.is(response.status, 400, start)
    t.true((response.json() as { message: string }).message.startsWith(start), response.text)
  }
  const valid = template({
    Hostname: '{{ .Service.Name }}-{{ .Task.Slot }}.example',
    Hosts: ['10.0.0.1 db db.example', 'fd00::1\tsix', 'host-gateway host.docker.internal'],
    DNSConfig: { Nameservers: ['10.0.0.1', 'fe80::1%eth0'], Search: ['.'], Options: ['ndots:2'] },
  })
  t.is((await createService(fixture, { Name: 'web', ...valid })).status, 201)
})

test('an update may keep a bad value that an earlier release stored, but not add one', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const stored = { Hostname: 'my web' }
  const object = serviceDraft('web', { ...serviceSpec('web'), ...template(stored) })
  await fixture.swarm.proposer.propose([{ type: 'create', table: 'services', object }])
  const update = async (container: object): Promise<number> => {
    const { Version } = (await send(fixture.socketPath, { path: '/services/web' })).json() as {
      Version: { Index: number }
    }
    const path = `/services/web/update?version=${Version.Index}`
    const body = { Name: 'web', ...template(container) }
    return (await send(fixture.socketPath, { method: 'POST', path, body })).status
  }
  t.is(await update({ ...stored, Env: ['A=b'] }), 200)
  t.is(await update({ ...stored, Hosts: ['10.0.0.1 a\nb'] }), 400)
})

test('a standalone container with the same invalid values is rejected', (t) => {
  for (const body of [
    { Hostname: 'a\nb' },
    { HostConfig: { Dns: ['10.0.0.1\nend'] } },
    { HostConfig: { DnsSearch: ['a\nb'] } },
    { HostConfig: { DnsOptions: ['a\nb'] } },
    { HostConfig: { ExtraHosts: ['a\nb:10.0.0.1'] } },
    { HostConfig: { ExtraHosts: ['db:nowhere'] } },
  ]) {
    const create = (): unknown => decodeContainerCreate({ Image: 'web:1', ...body }, 'web')
    t.throws(create, { code: 'INVALID_ARGUMENT' }, JSON.stringify(body))
  }
})

test('a long service name with one invalid character is rejected', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  // A backtracking pattern would make this request hang.
  t.is((await createService(fixture, { Name: `${'a'.repeat(62)}!` })).status, 400)
})
