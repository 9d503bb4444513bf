/** Tests the forms that a service can take in a stack file, and the specs that they produce. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { relabellingOf } from '../store/specs/relabel-options.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { loadStack } from './load.ts'
import { localFiles } from './local-files.ts'
import { buildServiceSpec } from './specs/service-spec.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-forms-'))
test.after.always(() => rmSync(directory, { recursive: true }))

interface Converted {
  readonly spec: ServiceSpec
  readonly container: ServiceSpec['TaskTemplate']['ContainerSpec']
  readonly notices: readonly string[]
  readonly folder: string
}

/** Converts a service with the given options. `files` are written next to the stack file. */
function convert(options: string, files: Readonly<Record<string, string>> = {}): Converted {
  const folder = mkdtempSync(join(directory, 'stack-'))
  const text = `services:\n  web: {image: web, ${options}}\nsecrets: {key: }\nvolumes: {data: }\n`
  for (const [name, content] of Object.entries({ 'stack.yml': text, ...files })) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), content)
  }
  const environment = { MODE: '400' }
  const { stack, notices, withLocation } = loadStack([join(folder, 'stack.yml')], {
    access: localFiles,
    environment,
  })
  const context = { stack, name: 'st', secrets: new Map([['st_key', 'id']]), configs: new Map() }
  const spec = withLocation(() => buildServiceSpec('web', context))
  return { spec, container: spec.TaskTemplate.ContainerSpec, notices, folder }
}

test('a mode is octal if it is a string, and a YAML number keeps its value', (t) => {
  const withMode = (mode: string): Converted =>
    convert(
      `secrets: [{source: key, mode: ${mode}}], ` +
        `volumes: [{type: tmpfs, target: /t, tmpfs: {mode: ${mode}}}]`,
    )
  for (const mode of ['0400', '0o400', '256', '"0400"', '"400"', '"0o400"', '"$MODE"']) {
    const { container, notices } = withMode(mode)
    const modes = [container.Secrets?.[0]?.File?.Mode, container.Mounts?.[0]?.TmpfsOptions?.Mode]
    t.deepEqual([modes, notices], [[0o400, 0o400], []], mode)
  }
  t.regex(withMode('440').notices[0] ?? '', /:2: .*mode: 440 is decimal for 0670; write 0440 /)
  for (const mode of ['"288"', '"17777"', '""', '-1', 'rw']) {
    t.throws(() => withMode(mode), { message: /:2: .*mode: must be an octal mode/ }, mode)
  }
})

test('a published port can be a range, 0 or empty', (t) => {
  const ports = '{target: 80, published: 8080-8081}, "0:81", {target: 82, published: ""}'
  t.deepEqual(
    convert(`ports: [${ports}]`).spec.EndpointSpec?.Ports?.map((port) => [
      port.PublishedPort,
      port.TargetPort,
    ]),
    [
      [undefined, 81],
      [undefined, 82],
      [8080, 80],
      [8081, 80],
    ],
  )
  t.throws(() => convert('ports: [{target: 80, published: x}]'), { message: /from 1 to 65535/ })
})

test('mount options and an unlimited number of processes reach the spec', (t) => {
  const { container, spec } = convert(`deploy: {resources: {limits: {pids: -1}}}, volumes: [
    {type: bind, source: /a, target: /a, bind: {recursive: disabled}},
    {type: volume, target: /b, volume: {labels: [a=b], nocopy: true}},
    {type: volume, source: data, target: /c, volume: {labels: {c: d}}}]`)
  t.deepEqual(
    container.Mounts?.map((mount) => mount.BindOptions ?? mount.VolumeOptions),
    [
      { NonRecursive: true },
      { NoCopy: true, Labels: { a: 'b' } },
      { Labels: { c: 'd', 'com.docker.stack.namespace': 'st' } },
    ],
  )
  t.deepEqual(spec.TaskTemplate.Resources, { Limits: { Pids: -1 } })
})

test('an empty entrypoint makes the command run without the image’s entrypoint', (t) => {
  for (const entrypoint of ['[]', '""', '[""]']) {
    const { Command, Args } = convert(`entrypoint: ${entrypoint}, command: sleep 1`).container
    t.deepEqual([Command, Args], [['sleep', '1'], undefined], entrypoint)
  }
})

test('a service inherits from another file, whose paths are relative to that file', (t) => {
  const files = {
    'lib/base.yml': `services:
  root: {volumes: ["./data:/data"], env_file: root.env, user: root, healthcheck: {test: "true"}}
  base: {extends: root, environment: {B: base}, user: !reset null, dns: 10.0.0.1}
  unrelated: {mem_limit: "\${UNSET:?}"}`,
    'lib/root.env': 'A=file\nB=file',
  }
  const own = 'dns: !override [10.0.0.2], healthcheck: {disable: true}'
  const { container, folder } = convert(
    `extends: {file: lib/base.yml, service: base}, ${own}`,
    files,
  )
  const { Env, Mounts, User, DNSConfig, Healthcheck } = container
  t.deepEqual(
    [Env, Mounts?.[0]?.Source, User, DNSConfig?.Nameservers, Healthcheck],
    [['A=file', 'B=base'], join(folder, 'lib/data'), undefined, ['10.0.0.2'], { Test: ['NONE'] }],
  )
})

test('an error in extends names the file and line', (t) => {
  const files = {
    'base.yml': `services:
  loop: {extends: {file: stack.yml, service: web}}
  typo: {hostnam: a}
  orphan: {extends: none}`,
  }
  const cases: Readonly<Record<string, RegExp>> = {
    web: /stack\.yml:2: services\.web\.extends: circular reference: web → web$/,
    '{file: base.yml, service: loop}': /stack\.yml:2: .*circular reference: web → loop → web$/,
    '{file: base.yml, service: typo}': /base\.yml:3: services\.typo\.hostnam: unknown option/,
    '{file: base.yml, service: orphan}': /base\.yml:4: .*no service "none" in .*base\.yml$/,
    '{file: none.yml, service: web}': /stack\.yml:2: .*file not found: .*none\.yml$/,
    '{file: base.yml}': /stack\.yml:2: .*"service" is required$/,
    constructor: /no service "constructor"/,
  }
  for (const [reference, message] of Object.entries(cases)) {
    t.throws(() => convert(`extends: ${reference}`, files), { message }, reference)
  }
})

test('memswap_limit includes the memory limit, as in Compose', (t) => {
  const limit = 'deploy: {resources: {limits: {memory: 64m}}}'
  const swapFor = (total: string): number | undefined =>
    convert(`memswap_limit: ${total}, ${limit}`).spec.TaskTemplate.Resources?.SwapBytes
  t.deepEqual(['64m', '96m', '-1', '0'].map(swapFor), [0, 32 * 2 ** 20, -1, undefined])
  t.deepEqual(convert('mem_swappiness: 0').spec.TaskTemplate.Resources, { MemorySwappiness: 0 })
  const message = /memswap_limit.*deploy\.resources\.limits\.memory must be set/
  t.throws(() => swapFor('32m'), { message })
  t.throws(() => convert('memswap_limit: 64m'), { message })
})

test('devices, device rules, privileged and runtime become labels', (t) => {
  const port = '/dev/serial/by-path/pci-0000:00:14.0-usb-0:1:1.0-port0'
  const { spec, notices } = convert(
    `devices: [/dev/fuse, "${port}:/dev/gps:r", {source: /dev/a, target: /dev/b, permissions: rw}], ` +
      'device_cgroup_rules: ["c  188:* rw", "b 8:0 r"], privileged: yes, runtime: runsc',
  )
  t.like(spec.Labels, {
    'skein.devices': `/dev/fuse,${port}:/dev/gps:r,/dev/a:/dev/b:rw`,
    'skein.device-cgroup-rules': 'c 188:* rw,b 8:0 r',
    'skein.privileged': 'true',
    'skein.runtime': 'runsc',
  })
  t.deepEqual(notices, [])
  t.deepEqual(convert('devices: [], privileged: false').spec, convert('').spec)
})

test('a later file replaces the device that has the same path in the container', (t) => {
  const base = 'services: {base: {devices: [/dev/a, "/dev/b:/dev/gps"]}}'
  const options = 'extends: {file: base.yml, service: base}, devices: ["/dev/c:/dev/gps"]'
  const { spec } = convert(options, { 'base.yml': base })
  t.is(spec.Labels?.['skein.devices'], '/dev/a,/dev/c:/dev/gps')
})

test('an invalid device or a contradicting label is refused with its location', (t) => {
  for (const [options, message] of [
    ['devices: ["/dev/a:ro"]', /:2: .*devices.*must have the form/],
    ['devices: [{target: /dev/a}]', /:2: .*devices.*must have the form/],
    ['devices: [nvidia.com/gpu]', /or VENDOR\/CLASS=NAME/],
    ['device_cgroup_rules: ["c 188 rw"]', /TYPE MAJOR:MINOR ACCESS/],
    ['privileged: false, deploy: {labels: {skein.privileged: "true"}}', /conflicts with/],
  ] as const) {
    t.throws(() => convert(options), { message }, options)
  }
})

test('userns_mode becomes a label', (t) => {
  t.is(convert('userns_mode: Remap').spec.Labels?.['skein.userns'], 'remap')
  t.throws(() => convert('userns_mode: keep-id'), { message: /must be "remap" or "host"/ })
})

test('the options z and Z of bind mounts reach the task, and leave the mounts unchanged', (t) => {
  const long = '{type: bind, source: /c, target: "/c,d/", bind: {selinux: z}}'
  const { container } = convert(`volumes: ["/a:/a:ro,Z", "/b:/b:z,rslave", ${long}]`)
  t.deepEqual(relabellingOf(container), { '/a': 'Z', '/b': 'z', '/c,d': 'z' })
  t.deepEqual(
    container.Mounts?.map((mount) => mount.BindOptions),
    [undefined, { Propagation: 'rslave' }, undefined],
  )
})

test('only the label entries of security_opt apply, and the others are reported', (t) => {
  const { container, notices } = convert('security_opt: ["label=type:spc_t", "label:level:s0:c1"]')
  t.deepEqual(container.Privileges?.SELinuxContext, { Type: 'spc_t', Level: 's0:c1' })
  t.deepEqual(notices, [])
  for (const value of ['[no-new-privileges, seccomp=unconfined]', '[label=nested]', '{a: b}']) {
    const other = convert(`security_opt: ${value}`)
    t.deepEqual(other.container.Privileges, { NoNewPrivileges: false })
    t.deepEqual(other.notices, [
      'Ignoring unsupported options: security_opt (web). To apply security_opt, use skein deploy.',
    ])
  }
})
