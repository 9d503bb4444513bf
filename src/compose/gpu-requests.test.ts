import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { loadStack, type Dialect } from './load.ts'
import { localFiles } from './local-files.ts'
import { buildServiceSpec } from './specs/service-spec.ts'

function convert(options: string, dialect: Dialect = 'compose') {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'skein-gpus-'))
  const file = join(folder.path, 'compose.yaml')
  writeFileSync(file, `services:\n  nvr: {image: nvr, restart: always, ${options}}\n`)
  const loaded = loadStack([file], { access: localFiles, environment: {}, dialect })
  const context = { stack: loaded.stack, name: 'app', secrets: new Map(), configs: new Map() }
  const { Labels = {} } = loaded.withLocation(() => buildServiceSpec('nvr', context))
  return {
    devices: Labels['skein.devices'],
    runtime: Labels['skein.runtime'],
    notices: loaded.notices.join('\n'),
  }
}

const reserve = (request: string): string =>
  `deploy: {resources: {reservations: {devices: [{${request}}]}}}`

test('every way of asking for a GPU becomes a CDI name', (t) => {
  for (const [options, devices] of [
    ['gpus: all, devices: [/dev/dri, nvidia.com/gpu=all]', '/dev/dri,nvidia.com/gpu=all'],
    ['devices: [{source: hailo.ai/npu=0}]', 'hailo.ai/npu=0'],
    ['gpus: [{driver: amd, count: 2}]', 'amd.com/gpu=0,amd.com/gpu=1'],
    [reserve('capabilities: [gpu]'), 'nvidia.com/gpu=all'],
    [reserve('driver: nvidia, device_ids: [3], capabilities: [gpu, video]'), 'nvidia.com/gpu=3'],
    [reserve('driver: cdi, device_ids: [hailo.ai/npu=0], capabilities: [npu]'), 'hailo.ai/npu=0'],
    [reserve('count: 0'), undefined],
    ['runtime: nvidia', 'nvidia.com/gpu=all'],
    [`runtime: nvidia, ${reserve('count: 1')}`, 'nvidia.com/gpu=0'],
    [
      'runtime: nvidia, environment: ["NVIDIA_VISIBLE_DEVICES=1,2"]',
      'nvidia.com/gpu=1,nvidia.com/gpu=2',
    ],
    ['runtime: nvidia, environment: [NVIDIA_VISIBLE_DEVICES=void]', undefined],
  ] as const) {
    t.deepEqual(convert(options), { devices, runtime: undefined, notices: '' }, options)
  }
  t.like(convert('runtime: nvidia, deploy: {labels: {skein.runtime: nvidia}}'), {
    devices: undefined,
    runtime: 'nvidia',
  })
})

test('a request that cannot be met is refused with its location', (t) => {
  for (const [options, message] of [
    ['gpus: many', /:2: .*gpus.*"all" or a number/],
    ['gpus: [{cont: 1}]', /:2: .*did you mean "count"/],
    [reserve('count: 1, device_ids: [0]'), /:2: .*not both/],
    [reserve('capabilities: [tpu]'), /"tpu" is not a capability.*CDI name/],
    [reserve('options: {virtualization: false}'), /no driver options/],
    [reserve('driver: cdi, device_ids: [0]'), /"0" is not a valid CDI name/],
  ] as const) {
    t.throws(() => convert(options), { message }, options)
  }
})

test('stack deploy ignores requests, and points to skein deploy', (t) => {
  for (const options of ['gpus: many', reserve('capabilities: [gpu]'), 'runtime: nvidia']) {
    const { devices, notices } = convert(options, 'swarm')
    t.is(devices, undefined)
    t.regex(notices, /skein deploy/, options)
  }
  t.is(convert('runtime: nvidia', 'swarm').runtime, 'nvidia')
})
