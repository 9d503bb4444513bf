/** Tests the path of devices and privileges from flags to labels, run options and `--pretty`. */
import test from 'ava'
import { requiredFormat } from '../../store/features.ts'
import { deviceText, parseDevice } from '../../store/specs/device-options.ts'
import { featuresAt } from '../../store/features.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { withRunOptions } from '../../store/specs/run-options.ts'
import { formatForLabels, labelProblem } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceText } from '../output/service-text.ts'
import { parseArguments } from '../parser/parse-arguments.ts'
import { withRunOptionFlags } from './run-option-flags.ts'
import { SERVICE_FLAGS, SERVICE_UPDATE_FLAGS } from './service-flags.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'

const PLAIN: ServiceSpec = { Name: 'gps', TaskTemplate: { ContainerSpec: { Image: 'gps:1' } } }
const BY_PATH = '/dev/serial/by-path/pci-0000:af:00.0-usb-0:1:1.0-port0'

function apply(spec: ServiceSpec, ...argv: readonly string[]): ServiceSpec {
  const flags = spec === PLAIN ? SERVICE_FLAGS : SERVICE_UPDATE_FLAGS
  const command = { usage: '', short: '', minimum: 0, flags, run: () => Promise.resolve(0) }
  return withRunOptionFlags(parseArguments(command, argv), spec)
}

test('colons in a device name are distinguished from separators', (t) => {
  const mac = '/dev/serial/by-id/usb-Espressif_F4:12:FA:AB:CD:EF-if00'
  for (const [text, source, target, access] of [
    ['/dev/a', '/dev/a', '/dev/a', 'rwm'],
    ['/dev/a:r', '/dev/a', '/dev/a', 'r'],
    [BY_PATH, BY_PATH, BY_PATH, 'rwm'],
    [`${BY_PATH}:/dev/b:rw`, BY_PATH, '/dev/b', 'rw'],
    [`${mac}:/dev/b`, mac, '/dev/b', 'rwm'],
    ['/dev/odd:r:/dev/b:rwm', '/dev/odd:r', '/dev/b', 'rwm'],
  ] as const) {
    t.deepEqual(parseDevice(text), { source, target, access }, text)
    t.is(deviceText({ source, target, access }), text)
  }
  for (const text of ['', 'ttyS0', '/dev/a:', '/dev/a:ro', '/dev/a:dev/b', '/a:/b:/c', '/a:/b:x']) {
    t.is(parseDevice(text), undefined, text)
  }
})

test('--gpus selects CDI devices, which older swarms refuse', (t) => {
  for (const [value, label] of [
    ['all', 'nvidia.com/gpu=all'],
    ['2', 'nvidia.com/gpu=0,nvidia.com/gpu=1'],
    ['"device=1:0,GPU-3a"', 'nvidia.com/gpu=1:0,nvidia.com/gpu=GPU-3a'],
    ['all,"capabilities=compute,utility"', 'nvidia.com/gpu=all'],
    ['driver=amd', 'amd.com/gpu=0'],
  ] as const) {
    const { Labels = {} } = apply(PLAIN, '--gpus', value)
    t.deepEqual(Labels, { 'skein.devices': label })
    t.is(labelProblem(Labels), undefined)
    t.is(formatForLabels(Labels), requiredFormat('cdiDevices'))
  }
  t.is(formatForLabels({ 'skein.devices': '/dev/dri' }), requiredFormat('runOptions'))
  for (const value of ['', 'some', '99999999999', 'device=1,0', 'device=', 'gpu=1', 'driver=cdi']) {
    t.throws(() => apply(PLAIN, '--gpus', value), { message: /--gpus/ }, value)
  }
})

test('in an update, --gpus replaces the GPUs and keeps the other devices', (t) => {
  const spec = apply(PLAIN, '--gpus', '2', '--device', 'hailo.ai/npu=0')
  const after = (...flags: string[]) => apply(spec, ...flags).Labels?.['skein.devices']
  t.is(after('--gpus', 'all'), 'hailo.ai/npu=0,nvidia.com/gpu=all')
  t.is(after('--gpus', '0'), 'hailo.ai/npu=0')
  t.is(after('--device-rm', 'nvidia.com/gpu=0'), 'nvidia.com/gpu=1,hailo.ai/npu=0')
})

test('the flags set labels, which become run options and appear in --pretty', (t) => {
  const flags = ['--device', `${BY_PATH}:/dev/gps:r`, '--device', '/dev//snd/', '--privileged']
  const spec = apply(PLAIN, ...flags, '--device-cgroup-rule', ' c 188:*  rw', '--runtime', 'runc')
  t.is(labelProblem(spec.Labels ?? {}), undefined)
  t.deepEqual(withRunOptions(spec, featuresAt(LATEST_FORMAT)).TaskTemplate.RunOptions, {
    runtime: 'runc',
    isPrivileged: true,
    devices: [
      { source: BY_PATH, target: '/dev/gps', access: 'r' },
      { source: '/dev/snd', target: '/dev/snd', access: 'rwm' },
    ],
    deviceRules: ['c 188:* rw'],
  })
  const expected = [
    'Run Options:',
    ' Runtime:               runc',
    ' Privileged:            Yes',
    ` Device:                ${BY_PATH} -> /dev/gps (r)`,
    ' Device:                /dev/snd -> /dev/snd (rwm)',
    ' Device Cgroup Rule:    c 188:* rw',
  ]
  const text = serviceText({ ID: 'id', Spec: spec, Endpoint: {} } as ServiceJson)
  t.true(text.includes(expected.join('\n')), text)
})

test('an update adds, replaces and removes devices, and leaves no empty label', (t) => {
  const rule = 'c 1:3 r'
  const devices = ['--device=/dev/a:/dev/x', '--device=/dev/b']
  const spec = apply(
    PLAIN,
    ...devices,
    '--privileged',
    '--runtime=runc',
    '--device-cgroup-rule',
    rule,
  )
  const after = (...argv: string[]) => apply(spec, ...argv).Labels?.['skein.devices']
  t.is(after('--device-add=/dev/c:/dev/x'), '/dev/c:/dev/x,/dev/b')
  t.is(after('--device-rm=/dev/a'), '/dev/b')
  t.is(after('--device-rm=/dev/x', '--device-add=/dev/c'), '/dev/b,/dev/c')
  t.is(apply(spec, '--replicas=2'), spec)
  t.throws(() => after('--device-rm=/dev/z'), {
    message: 'the service has no device /dev/z; it has /dev/a:/dev/x, /dev/b',
  })
  const removals = ['--device-rm=/dev/a', '--device-rm=/dev/b', '--device-cgroup-rule-rm', rule]
  t.deepEqual(apply(spec, ...removals, '--privileged=false', '--runtime=').Labels, {})
})

test('invalid flags and labels are refused with the reason', (t) => {
  t.throws(() => apply(PLAIN, '--device=/dev/a,/dev/b'), { message: /comma/ })
  t.throws(() => apply(PLAIN, '--device=/'), { message: /root directory/ })
  t.throws(() => apply(PLAIN, '--device-cgroup-rule=all'), { message: /c 188:\* rw/ })
  t.throws(() => apply(PLAIN, '--runtime=gVisor'), { message: /lower case/ })
  const many = Array.from({ length: 33 }, (_, index) => `/dev/d${index}`).join()
  for (const [label, value, problem] of [
    ['skein.devices', '/dev/a:/dev/x, /dev/b:/dev/x', /two devices have the path \/dev\/x/],
    ['skein.devices', many, /at most 32/],
    ['skein.devices', `/dev/${'a'.repeat(251)}`, /longer than 255/],
    ['skein.device-cgroup-rules', 'c 99999999999:1 r', /TYPE MAJOR:MINOR/],
    ['skein.privileged', 'maybe', /"true" or "false"/],
  ] as const) {
    t.regex(labelProblem({ [label]: value }) ?? '', problem)
  }
})

test('--pretty shows the user namespace', (t) => {
  const Spec = apply(PLAIN, '--userns=remap')
  t.regex(
    serviceText({ ID: 'id', Spec, Endpoint: {} } as ServiceJson),
    /^ User Namespace: +remap$/m,
  )
})
