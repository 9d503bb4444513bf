/** Requests a stand-in GPU, which only the worker has, from each client and with each runtime. */
import { mkdtempDisposableSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { writeStandInGpu } from '../../src/runtime/testing/stand-in-gpu.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const gpuTest = testRequiring('root', 'mounts', 'busybox', 'docker', 'containerd', 'runsc')

const PRINT = ['sh', '-c', 'true >/dev/nvidiactl && echo $GPU_DRIVER /dev/nvidia?']

gpuTest('services and containers get a GPU on the node that has one', async (t) => {
  using specs = mkdtempDisposableSync(join(tmpdir(), 'skein-cdi-'))
  await using containerd = await PrivateContainerd.start()
  const settings = [
    ['--cdi-spec-dir', join(specs.path, 'none')],
    [
      '--cdi-spec-dir',
      specs.path,
      '--containerd',
      containerd.address,
      '--add-runtime',
      `gvisor=${RUNSC}`,
    ],
  ].map((flags) => ({ program: { command: [SKEIN], flags } }))
  await using swarm = new TestSwarm(2, 168, settings)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.tolerateSlowStarts(), swarm.loadImage()])
  const untilPrinted = (text: string, ...args: string[]): Promise<boolean> =>
    until(text, async () => (await skein(manager, ...args)).stdout.includes(text), 60_000)

  const file = join(swarm.directory, 'compose.yaml')
  writeFileSync(file, `services: {nvr: {image: "${IMAGE}", runtime: nvidia, gpus: [{count: 1}]}}`)
  await skeinOk(manager, 'deploy', '--detach', '-c', file, 'app')
  await untilPrinted(
    'nvidia.com/gpu=0 not found on 2 nodes',
    'service',
    'ps',
    '--no-trunc',
    'app_nvr',
  )
  writeFileSync(join(specs.path, 'damaged.yaml'), 'devices: [')
  writeStandInGpu(specs.path)
  await untilPrinted('stand-in /dev/nvidia0\n', 'exec', 'app_nvr', ...PRINT)
  await untilPrinted('damaged.yaml', 'status')
  rmSync(join(specs.path, 'damaged.yaml'))

  const run = (flags: string): string[] => [
    ...`run --rm --network none ${flags} ${IMAGE}`.split(' '),
    ...PRINT,
  ]
  for (const [client, flags, devices] of [
    [docker, '--gpus all', '/dev/nvidia0 /dev/nvidia1'],
    [docker, '--gpus device=1 --runtime containerd', '/dev/nvidia1'],
    [docker, '--device nvidia.com/gpu=1 --privileged', '/dev/nvidia1'],
    [skein, '--gpus 1 --read-only', '/dev/nvidia0'],
  ] as const) {
    const { stdout, stderr } = await client(worker, ...run(flags))
    t.is(stdout, `stand-in ${devices}\n`, `${flags}: ${stderr}`)
  }
  for (const [flags, message] of [
    ['--gpus all --runtime gvisor', /the runtime "gvisor" cannot pass devices/],
    ['--gpus 3', /nvidia.com\/gpu=2: no CDI spec .* this node has nvidia.com\/gpu=0/],
    ['--runtime nvidia', /use --gpus all instead/],
  ] as const) {
    t.regex((await docker(worker, ...run(flags))).stderr, message)
  }
  t.is(readFileSync(join(specs.path, 'hooks'), 'utf8'), 'ran\n'.repeat(5))
  await until(
    'a healthy status',
    async () => !(await skein(manager, 'status')).stdout.includes('CDI'),
  )
})
