/** Checks that a node loads optional subsystems only when they are first used (`base/lazy.ts`). */
import { join } from 'node:path'
import test from 'ava'
import { ROOT, api, until } from '../../scripts/daemon-process.ts'
import { TestSwarm } from '../harness/swarm.ts'

/** Paths, or their beginnings, relative to the repository. */
const LOADED_ON_DEMAND = [
  'node_modules/@peculiar/x509/',
  'node_modules/@prometheus-io/',
  'node_modules/@tufjs/',
  'node_modules/croner/',
  'node_modules/jose/',
  'node_modules/protobufjs/',
  'node_modules/tuf-js/',
  'node_modules/ws/',
  'node_modules/yaml/',
  'src/agent/devices/',
  'src/agent/standby/pair-side.ts',
  'src/network/lan-probe.ts',
  'src/api/admission/',
  'src/api/backups/',
  'src/api/changes/',
  'src/api/containers/exec.ts',
  'src/api/containers/schemas/',
  'src/api/dry-run/',
  'src/http/network-port.ts',
  'src/api/images/image-routes.ts',
  'src/api/networks/',
  'src/api/registry/blobs.ts',
  'src/api/registry/manifests.ts',
  'src/api/secrets/',
  'src/api/services/service-schema.ts',
  'src/api/stacks/',
  'src/api/stats/stats-routes.ts',
  'src/api/swarm/',
  'src/api/volumes/',
  // The CLI's entry point, which also starts the daemon, always loads `client/connection.ts`.
  'src/client/node-changes.ts',
  'src/client/service-changes.ts',
  'src/client/swarm-api.ts',
  'src/cluster/tpm/',
  'src/compose/schema.ts',
  'src/control/explain/',
  'src/control/prediction/',
  'src/control/transfers/volume-loop.ts',
  'src/control/transfers/job-',
  'src/node/admission/task-checks.ts',
  'src/setup/doctor/',
  // The check for ignored settings always loads the path and the parser of the settings file.
  'src/setup/install/install.ts',
  'src/setup/install/program.ts',
  'src/setup/install/service.ts',
  'src/setup/install/unit.ts',
  'src/features/timeline/collect.ts',
  'src/features/timeline/merge.ts',
  'src/image/oci/cosign-signature.ts',
  'src/image/packs/',
  'src/image/registry/transport/http-transport.ts',
  'src/image/signatures/',
  'src/network/policy/',
  'src/policy/network/violations.ts',
  'src/monitoring/survey/',
  'src/policy/admission/rules.ts',
  'src/policy/admission/signatures.ts',
  'src/policy/refusal-reporter.ts',
  'src/runtime/cdi/',
  'src/runtime/containerd/',
  'src/runtime/hotplug/',
  'src/runtime/userns/',
  'src/runtime/wasm/',
  'src/runtime/oci/registered-runtime.ts',
  'src/runtime/sandbox/',
  'src/stack/posted/',
  'src/trust/tuf/',
  'src/trust/cosign/',
]

/**
 * The files of features that an idle manager must not load: all but their declarations. The
 * timeline is always recording, and only the code that merges it is loaded on demand.
 */
const FEATURE_CODE = /src\/features\/(?!timeline\/)[\w-]+\/(?!(?:feature|commands|methods)\.ts)\S+/g

/** Makes the daemon log the URL of every module that it loads. */
const HOOK = `import { registerHooks } from 'node:module'
registerHooks({ load: (url, context, next) => (console.error(url), next(url, context)) })`

test('an idle manager does not load optional subsystems until they are used', async (t) => {
  const env = {
    NODE_OPTIONS: `--import="data:text/javascript,${encodeURIComponent(HOOK)}"`,
    SKEIN_REGISTRY_LISTEN: '127.178.0.1:5000',
  }
  // The single executable has no separate modules, so this always tests the checkout.
  const program = { command: [join(ROOT, 'skein')], flags: [] }
  await using swarm = new TestSwarm(1, 178, [{ env, program }])
  const daemon = swarm.node(0)
  await swarm.start()
  await api(daemon.socket, 'POST', '/swarm/init', {})
  const logStart = daemon.log().length
  await daemon.restart()
  const loaded = (): string[] => {
    const log = daemon.log().slice(logStart)
    const core = LOADED_ON_DEMAND.filter((path) => log.includes(`/${path}`))
    return [...core, ...(log.match(FEATURE_CODE) ?? [])]
  }
  // The timeline lists the problems shortly after the start, which loads the features' checks.
  const lastCheck = 'src/features/timeline/problems.ts'
  await until(lastCheck, () => Promise.resolve(daemon.log().includes(lastCheck, logStart)))
  t.deepEqual(loaded(), [])

  await api(daemon.socket, 'GET', '/secrets')
  t.true(loaded().includes('src/api/secrets/'))
})
