import { chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { silentLogger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { until } from '../base/testing/until.ts'
import { watchResolverFile } from './resolver-watch.ts'
import { refreshResolverFile, replaceNameservers } from './shared/resolver-file.ts'
import { writeResolverFile, type ResolverSettings } from './shared/resolver-file.ts'

const LEASE = 'search lan\nnameserver 127.0.0.53\nnameserver 192.0.2.1\n'

/** A node whose own resolv.conf does not exist yet. */
async function bootedNode(t: ExecutionContext) {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-resolver-'))
  t.teardown(() => rm(dataDirectory, { recursive: true }))
  const source = join(dataDirectory, 'host.conf')
  const start = async (name: string, settings: Partial<ResolverSettings> = {}) => {
    const directory = join(dataDirectory, name)
    await mkdir(directory, { recursive: true })
    await writeResolverFile(directory, { source, dns: {}, ...settings })
    const path = join(directory, 'resolv.conf')
    return { directory, path, read: () => readFileSync(path, 'utf8') }
  }
  return { dataDirectory, source, start }
}

test('tasks that started before DHCP get its servers and search domains', async (t) => {
  const { dataDirectory, source, start } = await bootedNode(t)
  const onHost = await start('tasks/host')
  const bridged = await start('tasks/bridged', { servers: ['10.0.0.1'] })
  const direct = await start('tasks/direct', { servers: 'source' })
  const own = await start('containers/own', { dns: { Nameservers: ['192.0.2.9'], Search: [] } })
  const joined = await start('containers/joined', { source: bridged.path })
  const { ino } = statSync(onHost.path)
  const clock = new ManualClock()
  const limitations = { set: (_: string, failure: unknown) => t.is(failure, undefined) }
  const components = { clock, random: seededRandom(1), log: silentLogger, limitations }
  await using _watch = watchResolverFile(components, dataDirectory, source)
  const untilText = (file: typeof own, text: string): Promise<unknown> =>
    until(async () => {
      await clock.advance(10_000)
      return file.read() === text
    })

  writeFileSync(source, LEASE)
  await untilText(onHost, LEASE)
  await untilText(bridged, 'nameserver 10.0.0.1\nsearch lan\noptions ndots:0\n')
  await untilText(direct, 'nameserver 192.0.2.1\nsearch lan\noptions ndots:0\n')
  await untilText(own, 'search lan\nnameserver 192.0.2.9\n')
  await untilText(joined, bridged.read())
  writeFileSync(source, 'nameserver 192.0.2.2\n')
  await untilText(onHost, 'nameserver 192.0.2.2\n')
  t.is(statSync(onHost.path).ino, ino, 'a mount shows only the original inode')
})

test('a file keeps its servers while the host has none, and keeps any edits', async (t) => {
  const { source, start } = await bootedNode(t)
  writeFileSync(source, LEASE)
  const task = await start('tasks/vpn')
  writeFileSync(source, '# no network\n')
  await refreshResolverFile(task.directory)
  t.is(task.read(), LEASE)
  writeFileSync(task.path, 'nameserver 100.100.100.100\n')
  writeFileSync(source, 'nameserver 192.0.2.2\n')
  await refreshResolverFile(task.directory)
  t.is(task.read(), 'nameserver 100.100.100.100\n')
})

test('every user of a task can read the file, whatever mode it was created with', async (t) => {
  const { start } = await bootedNode(t)
  chmodSync((await start('tasks/web')).path, 0o600)
  t.is(statSync((await start('tasks/web')).path).mode & 0o777, 0o644)
})

test('a container still follows the host after its networks have changed', async (t) => {
  const { source, start } = await bootedNode(t)
  const container = await start('containers/box', { servers: ['10.0.0.1'] })
  await replaceNameservers(container.directory, ['10.0.1.1'])
  writeFileSync(source, LEASE)
  await refreshResolverFile(container.directory)
  t.is(container.read(), 'nameserver 10.0.1.1\nsearch lan\noptions ndots:0\n')
})
