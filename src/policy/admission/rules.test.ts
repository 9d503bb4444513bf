/** Tests each admission rule against the ways around it. */
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { featuresAt } from '../../store/features.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { withRunOptions } from '../../store/specs/run-options.ts'
import type { ContainerSpec, Labels, MountSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import { parsePolicy } from '../../features/policy/document/parse-policy.ts'
import { escapedMounts } from './node-mounts.ts'
import { serviceViolations } from './service-violations.ts'
import { resolvedUserTraits } from './user-traits.ts'

const { admission: RULES } = parsePolicy({
  admission: {
    registries: { allow: ['registry.example.com', 'docker.io/library', 'ghcr.io/shop'] },
    privileged: { except: { stacks: ['infra'] } },
    devices: 'enforce',
    capabilities: { allow: ['NET_ADMIN'] },
    'root-user': 'enforce',
    'bind-mounts': { allow: ['/srv'] },
  },
})

function violationsOf(container: Partial<ContainerSpec>, labels: Labels = {}) {
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', ...container } }
  const spec = withRunOptions(
    { Name: 'web', Labels: labels, TaskTemplate },
    featuresAt(LATEST_FORMAT),
  )
  return serviceViolations(new Store(), RULES, { spec })
}

function broken(...settings: Parameters<typeof violationsOf>): string[] {
  return violationsOf(...settings).map(({ rule }) => rule)
}

const bind = (Source: string): MountSpec => ({ Type: 'bind', Source, Target: '/data' })

function volume(type: string, device: string, o = ''): MountSpec {
  const VolumeOptions = { DriverConfig: { Options: { type, device, o } } }
  return { Type: 'volume', Source: 'data', Target: '/data', VolumeOptions }
}

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-admission-'))
  t.teardown(() => rm(directory, { recursive: true }))
  return directory
}

test('a registry or repository prefix matches whole components', (t) => {
  for (const Image of [
    'Registry.Example.com/a',
    'index.docker.io/library/a',
    'ghcr.io/shop/a/b:1',
  ]) {
    t.deepEqual(broken({ Image }), [], Image)
  }
  const near = [
    'registry.example.com.evil/a',
    'registry.example.com:5000/a',
    'ghcr.io/shop2/a',
    'ann/a',
  ]
  for (const Image of [...near, 'b'.repeat(64), `sha256:${'b'.repeat(64)}`]) {
    t.deepEqual(broken({ Image }), ['registries'], Image)
  }
})

test('a bind mount stays in an allowed path, whatever its spelling or template', (t) => {
  for (const path of ['/srv', '/srv/', '//srv/./a', '/srv/{{.Task.Slot}}']) {
    t.deepEqual(broken({ Mounts: [bind(path)] }), [], path)
  }
  for (const path of [
    '/',
    '/srv2',
    '/srv/../etc',
    '/srv/link/..',
    'srv',
    '/srv/{{.Service.Labels.dir}}',
  ]) {
    t.deepEqual(broken({ Mounts: [bind(path)] }, { dir: '../etc' }), ['bind-mounts'], path)
  }
})

test('a volume cannot hide a bind mount or a disk, and its password is not shown', (t) => {
  const cases = [
    [volume('none', '/srv/a', 'bind'), []],
    [volume('nfs', ':/export', 'addr=nas'), []],
    [volume('tmpfs', 'tmpfs'), []],
    [volume('cifs', '/etc', 'password=hunter2,rbind'), ['bind-mounts']],
    [volume('ext4', '/dev/sda1'), ['devices', 'bind-mounts']],
    [volume('overlay', '/srv/a', 'lowerdir=/etc:/usr'), ['devices', 'bind-mounts']],
  ] as const
  for (const [mount, rules] of cases) {
    t.deepEqual(broken({ Mounts: [mount] }), [...rules], JSON.stringify(mount))
    t.notRegex(JSON.stringify(violationsOf({ Mounts: [mount] })), /hunter2/)
  }
})

test('weaker confinement counts as privileged, and an exception covers only its own rule', (t) => {
  const weaker = [
    { Seccomp: { Mode: 'unconfined' } },
    { Seccomp: { Mode: 'Disabled' } },
    { Seccomp: { Mode: 'Custom' } },
    { AppArmor: { Mode: 'unconfined' } },
    { AppArmor: { Mode: 'disabled' } },
    { SELinuxContext: { Type: 'spc_t' } },
  ]
  for (const Privileges of weaker) t.deepEqual(broken({ Privileges }), ['privileged'])
  t.deepEqual(broken({}, { 'skein.userns': 'host' }), ['privileged'])
  t.deepEqual(broken({}, { 'skein.devices': 'nvidia.com/gpu=all' }), ['devices'])
  t.deepEqual(broken({}, { 'skein.device-cgroup-rules': 'b *:* rw' }), ['devices'])
  const excepted = { 'skein.privileged': 'true', 'com.docker.stack.namespace': 'infra' }
  t.deepEqual(broken({}, excepted), ['devices', 'capabilities'])
})

test('only listed and default capabilities may be added', (t) => {
  t.deepEqual(broken({ CapabilityAdd: ['net_admin', 'CAP_NET_BIND_SERVICE'] }), [])
  for (const name of ['ALL', 'cap_all', 'sys_admin']) {
    t.deepEqual(broken({ CapabilityAdd: [name] }), ['capabilities'])
  }
})

test('every spelling of root is refused, except in a user namespace', (t) => {
  for (const User of ['0', '00', '0:0', ':1000', 'root', 'root:users']) {
    t.deepEqual(broken({ User }), ['root-user'], User)
  }
  for (const User of ['1000:0', '']) t.deepEqual(broken({ User }), [], User)
  t.deepEqual(broken({ User: '0' }, { 'skein.userns': 'remap' }), [])
})

test('a name is looked up in the topmost passwd file, and a link there is not trusted', async (t) => {
  const root = await temporaryDirectory(t)
  const passwd = (layer: string): string => join(root, layer, 'etc/passwd')
  for (const layer of ['user', 'admin', 'link', 'empty'])
    await mkdir(dirname(passwd(layer)), { recursive: true })
  await writeFile(passwd('user'), 'app:x:1000:1000::/:\n')
  await writeFile(passwd('admin'), 'app:x:0:0::/:\n')
  await symlink('/lower/passwd', passwd('link'))
  const isRoot = async (...layers: readonly string[]): Promise<boolean> => {
    const setting = { field: 'User', user: '', imageUser: 'app:app' }
    return (
      (
        await resolvedUserTraits(
          setting,
          layers.map((name) => join(root, name)),
        )
      ).length > 0
    )
  }
  t.false(await isRoot('admin', 'user', 'empty'))
  t.true(await isRoot('user', 'admin'))
  t.true(await isRoot('user', 'link'))
})

test('an allowed path may be a link, but a link must not lead out of it', async (t) => {
  const root = await temporaryDirectory(t)
  const [disk, srv] = [join(root, 'disk'), join(root, 'srv')]
  await mkdir(disk)
  await symlink(disk, srv)
  await symlink(root, join(disk, 'out'))
  const escapes = async (path: string, allow = [srv]): Promise<boolean> => {
    const mounting = { workload: { kind: 'container', name: 'web' }, mounts: [bind(path)] } as const
    return (
      (await escapedMounts({ find: () => Promise.resolve(undefined) }, allow, mounting)).length > 0
    )
  }
  t.false(await escapes(join(srv, 'not/created/yet')))
  t.true(await escapes(join(srv, 'out/not-created-yet')))
  t.true(await escapes(join(srv, 'out'), [srv, join(srv, 'out')]))
})
