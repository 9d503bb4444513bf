/**
 * A value containing a newline must not add lines to these files. Such a value may have been
 * accepted by an earlier release or produced by a template.
 */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { testPlan } from '../testing/test-plans.ts'
import { replaceNameservers } from '../shared/resolver-file.ts'
import { writeContainerFiles } from './container-files.ts'

test('each stored value stays on its own line of hosts, hostname and resolv.conf', async (t) => {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-files-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  const nameservers = ['10.0.0.1', '10.0.0.2\nnameserver 10.6.6.6']
  const networking = { cidr: '10.0.0.9/24', gateway: '10.0.0.1', bridge: 'sk0', nameservers }
  const container = {
    Hosts: ['10.0.0.3 db', '10.0.0.4 a\n10.6.6.6 bank'],
    DNSConfig: { Search: ['example', 'a\nnameserver 10.6.6.6'], Options: ['a\nsearch b'] },
  }
  const plan = await testPlan({ dataDirectory, rootfs: '/' }, { container, networking })
  await writeContainerFiles({ ...plan, hostname: 'web\n10.6.6.6 bank' })
  const read = (name: string): Promise<string> => readFile(join(plan.directory, name), 'utf8')
  t.is(await read('hostname'), 'web-10.6.6.6-bank\n')
  t.regex(await read('hosts'), /allrouters\n10.0.0.9\tweb-10.6.6.6-bank web-10\n10.0.0.3\tdb\n$/)
  t.is(await read('resolv.conf'), 'nameserver 10.0.0.1\nsearch example\n')
  await replaceNameservers(plan.directory, nameservers.toReversed())
  t.is(await read('resolv.conf'), 'nameserver 10.0.0.1\nsearch example\n')
})

test('extra hosts get the address of the host for host-gateway, and lose their brackets', async (t) => {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-files-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  const container = { Hosts: ['host-gateway host.docker.internal', '[fd00::1] six host-gateway'] }
  const plan = await testPlan({ dataDirectory, rootfs: '/' }, { container })
  const routed = { cidr: '10.0.0.9/24', gateway: '10.0.0.1', bridge: 'sk0', nameservers: [] }
  for (const [networking, address] of [
    [routed, '10.0.0.1'],
    [{ ...routed, gateway: '', nameservers: ['172.18.0.1'] }, '172.18.0.1'],
    [undefined, '127.0.0.1'],
  ] as const) {
    await writeContainerFiles({ ...plan, networking })
    const lines = (await readFile(join(plan.directory, 'hosts'), 'utf8')).trimEnd().split('\n')
    t.deepEqual(lines.slice(-2), [`${address}\thost.docker.internal`, 'fd00::1\tsix host-gateway'])
  }
})

test('the hosts file lists the full name first', async (t) => {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-files-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  const routed = { cidr: '10.0.0.9/24', gateway: '10.0.0.1', bridge: 'sk0', nameservers: [] }
  for (const [hostname, domain, networking, line] of [
    ['mail', '', routed, '10.0.0.9\tmail'],
    ['mail', 'example.org', routed, '10.0.0.9\tmail.example.org mail'],
    ['mail.example.org', '', routed, '10.0.0.9\tmail.example.org mail'],
    ['mail.eu', 'example.org', routed, '10.0.0.9\tmail.eu.example.org mail mail.eu'],
    ['mail', 'example.org', undefined, '127.0.1.1\tmail.example.org mail'],
  ] as const) {
    const container = { Sysctls: { 'kernel.domainname': domain } }
    const plan = await testPlan({ dataDirectory, rootfs: '/' }, { container })
    await writeContainerFiles({ ...plan, hostname, networking })
    t.is((await readFile(join(plan.directory, 'hosts'), 'utf8')).split('\n').at(-2), line)
  }
})
