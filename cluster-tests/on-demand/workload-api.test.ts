/** Checks the Workload API with grpcurl, and from inside the containers of each runtime. */
import { X509Certificate } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { ROOT, SKEIN, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { missingUserNamespaces } from '../../src/runtime/testing/remapped-fixture.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { scrape } from '../harness/metrics.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE, type TaskJson } from '../harness/swarm.ts'
import { fetchIdentity, loadNodeImage, workloadSocket } from '../harness/workload-api.ts'

/** The fields that Skein uses. Source: SPIFFE `standards/SPIFFE_Workload_API.md`. */
const PROTO = `syntax = "proto3";
import "google/protobuf/struct.proto";
message Empty {}
message Svid { string id = 1; bytes certificate = 2; bytes key = 3; bytes bundle = 4; }
message Svids { repeated Svid svids = 1; }
message Roots { map<string, bytes> bundles = 2; }
message Keys { map<string, bytes> bundles = 1; }
message Audience { repeated string audience = 1; }
message Token { string id = 1; string token = 2; }
message Tokens { repeated Token svids = 1; }
message Validation { string audience = 1; string token = 2; }
message Claims { string id = 1; google.protobuf.Struct claims = 2; }
service SpiffeWorkloadAPI {
  rpc FetchX509SVID(Empty) returns (stream Svids);
  rpc FetchX509Bundles(Empty) returns (stream Roots);
  rpc FetchJWTBundles(Empty) returns (stream Keys);
  rpc FetchJWTSVID(Audience) returns (Tokens);
  rpc ValidateJWTSVID(Validation) returns (Claims);
}`

const missing = firstMissing('namespaces', 'nftables') ?? (await findMissingContainerSupport())

let resources: AsyncDisposableStack | undefined
let swarm: HostSwarm
let manager: Daemon
let worker: Daemon

test.before(async () => {
  if (missing !== undefined) return
  resources = new AsyncDisposableStack()
  const flags = firstMissing('runsc') ? [] : ['--add-runtime', `gvisor=${RUNSC}`]
  if (!firstMissing('containerd')) {
    flags.push('--containerd', resources.use(await PrivateContainerd.start()).address)
  }
  // A task's socket then has a path of more than the 107 bytes that the kernel accepts.
  const dataDirectory = join(tmpdir(), `skein-workload-api-${process.pid}-${'long'.repeat(10)}`)
  const hosts = resources.use(new TestHosts('wapr', '10.243.0', 2))
  const settings = { dataDirectory, program: { command: [SKEIN], flags } }
  swarm = resources.use(new HostSwarm(hosts, 2, [{}, settings]))
  manager = swarm.node(0)
  worker = swarm.node(1)
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.tolerateSlowStarts(), swarm.loadImage(worker)])
  await loadNodeImage(worker, swarm.directory)
  await skeinOk(manager, 'identity', 'update', '--trust-domain', 'example.org')
  await skeinOk(manager, 'config', 'create', 'api', join(ROOT, 'examples/mutual-tls/api.mjs'))
})
test.after.always(() => resources?.disposeAsync())

function createArguments(name: string): string[] {
  const placement = ['--constraint', 'node.role==worker', '--restart-delay', '1ms']
  return ['service', 'create', '-d', '--name', name, '-l', 'skein.identity=on', ...placement]
}

async function deploy(name: string, ...args: readonly string[]): Promise<TaskJson> {
  await skeinOk(manager, ...createArguments(name), ...args)
  return until(`${name} to run`, async () => (await runningTasks(manager, name))[0], 60_000)
}

const SLEEP = ['--stop-grace-period', '1ms', '--entrypoint', 'sleep', IMAGE, '600']

testUnless(missing ?? firstMissing('grpcurl')).serial('grpcurl can make every call', async (t) => {
  const socket = workloadSocket((await deploy('plain', ...SLEEP)).Status.ContainerStatus?.PID)
  writeFileSync(join(swarm.directory, 'workload.proto'), PROTO)
  const grpcurl = (method: string, ...options: readonly string[]) => {
    const proto = ['-import-path', swarm.directory, '-proto', 'workload.proto']
    const target = [`unix://${socket}`, `SpiffeWorkloadAPI/${method}`]
    return run('grpcurl', ['-plaintext', ...proto, '-max-time', '3', ...options, ...target])
  }
  const call = async (method: string, request: object = {}) => {
    const header = ['-H', 'workload.spiffe.io: true']
    const { stdout, stderr } = await grpcurl(method, ...header, '-d', JSON.stringify(request))
    if (stdout === '') throw new Error(stderr)
    return JSON.parse(stdout) as {
      svids?: Record<string, string>[]
      bundles?: Record<string, string>
    }
  }
  const [x509, roots, keys, tokens] = await Promise.all([
    call('FetchX509SVID'),
    call('FetchX509Bundles'),
    call('FetchJWTBundles'),
    call('FetchJWTSVID', { audience: ['a', 'b'] }),
  ])
  const id = 'spiffe://example.org/plain'
  const { certificate = '', bundle } = x509.svids?.[0] ?? {}
  t.is(new X509Certificate(Buffer.from(certificate, 'base64')).subjectAltName, `URI:${id}`)
  t.deepEqual<object, object>(roots, { bundles: { 'spiffe://example.org': bundle } })
  t.regex(atob(keys.bundles?.['spiffe://example.org'] ?? ''), /"use":"jwt-svid"/)
  const token = tokens.svids?.[0]?.['token']
  const claims = await call('ValidateJWTSVID', { audience: 'b', token })
  t.like(claims, { id, claims: { sub: id, aud: ['a', 'b'] } })
  await t.throwsAsync(call('ValidateJWTSVID', { audience: 'c', token }), {
    message: /InvalidArgument/,
  })
  t.regex((await grpcurl('FetchX509SVID')).stderr, /InvalidArgument[^]*header/)
})

for (const [index, [name, need, flags]] of (
  [
    ['ordinary', undefined, []],
    ['remapped', missingUserNamespaces(), ['-l', 'skein.userns=remap']],
    ['containerd', firstMissing('containerd'), ['-l', 'skein.runtime=containerd']],
  ] as const
).entries()) {
  testUnless(missing ?? need).serial(
    `a user without privileges gets its identity (${name})`,
    async (t) => {
      // The example opens its port, and so counts as running, only once it has a certificate.
      const server = ['-p', `${8443 + index}:8443`, '--config', 'source=api,target=/api.mjs']
      const program = ['--entrypoint', 'node', 'node:26-slim', '/api.mjs']
      const task = await deploy(
        name,
        ...flags,
        '--user',
        '1000',
        '--read-only',
        ...server,
        ...program,
      )
      t.is(task.Status.Err, undefined)
      t.is(await skeinOk(manager, 'service', 'logs', '--raw', name), '')
      await worker.restart()
      t.is((await fetchIdentity(task)).spiffeId, `spiffe://example.org/${name}`)
      await skeinOk(manager, 'service', 'rm', name)
    },
  )
}

testUnless(missing ?? firstMissing('runsc')).serial(
  'sandboxes and modules are refused with the reason',
  async (t) => {
    await skeinOk(manager, ...createArguments('sandboxed'), '-l', 'skein.runtime=gvisor', ...SLEEP)
    await until('the reason', async () => {
      const { stdout } = await skein(manager, 'explain', 'sandboxed')
      return stdout.includes('runtime "gvisor" cannot give tasks a private Workload API socket')
    })
    const wasm = ['-l', 'skein.runtime=wasm', '--no-resolve-image', 'module:1']
    t.regex((await skein(manager, ...createArguments('module'), ...wasm)).stderr, /Workload API/)
  },
)

testUnless(missing).serial(
  'a task whose node has no certificate waits for a manager',
  async (t) => {
    await deploy('waiting', ...SLEEP)
    await manager.kill('SIGKILL')
    await swarm.cutPower(worker)
    rmSync(join(worker.dataDirectory, 'swarm/identities'), { recursive: true })
    await worker.start()
    await until('the reason', async () => {
      const { stdout, stderr } = await skein(worker, 'info')
      return /identity \/waiting has no certificate: .*no manager/.test(stdout + stderr)
    })
    t.is((await scrape(worker)).value('skein_identity_valid', { path: '/waiting' }), 0)
    t.deepEqual(swarm.containerPids([worker]), [])

    await manager.start()
    const { spiffeId } = await until('the identity', async () => {
      const [task] = await runningTasks(manager, 'waiting')
      return task && (await fetchIdentity(task).catch(() => undefined))
    })
    t.is(spiffeId, 'spiffe://example.org/waiting')
  },
)
