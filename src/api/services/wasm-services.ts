/** Refuses WebAssembly services whose tasks could never run. */
import { SwarmError } from '../../base/errors.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import { IDENTITY_LABEL } from '../../store/specs/run-options.ts'
import { CONFIG_UPDATE_LABEL, configSignal } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import {
  NO_SOCKETS,
  assertRuntimeSuits,
  platformsOf,
  selectsWasmImage,
  usesWasm,
} from '../../store/specs/wasm-tasks.ts'

/** Call it once the image is pinned. @throws INVALID_ARGUMENT */
export function assertValidWasmService(spec: ServiceSpec): void {
  const { TaskTemplate: template, EndpointSpec: endpoint } = spec
  const platforms = platformsOf(template)
  // If the image is not known yet, the node checks it.
  if (platforms.length > 0) {
    assertRuntimeSuits(template, { isWasm: selectsWasmImage(template) }, 'service')
  }
  if (!usesWasm(template)) return
  const refuse = (reason: string): never => {
    throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${reason}`)
  }
  const variants = platforms.filter(({ Architecture }) => isWasmArchitecture(Architecture))
  if (variants.length > 0 && variants.every(({ OS = '' }) => /^wasip[2-9]/.test(OS))) {
    refuse(
      'its image is a WebAssembly component (WASI preview 2), and only WASI preview 1 modules ' +
        'can be run; build it for the target wasm32-wasip1',
    )
  }
  if ((endpoint?.Ports ?? []).length > 0) refuse(`${NO_SOCKETS}; remove its published ports`)
  if (template.RunOptions?.identity !== undefined) {
    refuse(`${NO_SOCKETS}, so they cannot use the Workload API; remove the label ${IDENTITY_LABEL}`)
  }
  if (template.ContainerSpec.Healthcheck?.Test?.[0]?.startsWith('CMD') === true) {
    refuse(`${NO_SOCKETS} or run other programs; remove its health check`)
  }
  if (configSignal(spec.Labels) !== undefined) {
    refuse(`WebAssembly modules cannot handle signals; remove the label ${CONFIG_UPDATE_LABEL}`)
  }
}
