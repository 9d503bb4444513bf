/** The steps that a deployment consists of. */
import type { SecretOrConfigJson } from '../api/secrets/secret-json.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { DesiredService } from '../api/stacks/deployment-json.ts'
import type { Path } from '../compose/errors.ts'
import type { SecretOrConfigBody } from '../compose/specs/object-specs.ts'
import type { Dependency } from '../compose/start-order.ts'
import type { NetworkSpec, PortConfig, ServiceSpec } from '../store/specs/spec.ts'
import type { SECRET_AND_CONFIG_KINDS } from './objects.ts'

export type FileKind = (typeof SECRET_AND_CONFIG_KINDS)[number]

/** One change. `path` is the location in the stack file at which its errors are reported. */
export type Step = { readonly path: Path } & (
  | { readonly type: 'prune'; readonly current: ServiceJson }
  | { readonly type: 'network'; readonly spec: NetworkSpec }
  | { readonly type: 'prune-network'; readonly id: string; readonly spec: NetworkSpec }
  | {
      readonly type: FileKind
      readonly spec: SecretOrConfigBody
      readonly current: SecretOrConfigJson | undefined
    }
  | {
      /** Takes ports from a service, because the next service in the plan publishes them. */
      readonly type: 'release'
      readonly ports: readonly PortConfig[]
      readonly spec: ServiceSpec
      readonly current: ServiceJson
    }
  | {
      readonly type: 'service'
      /** The name in the stack file. */
      readonly name: string
      readonly dependencies: readonly Dependency[]
      readonly service: DesiredService
      /** Secrets and configs that do not exist yet have an empty ID. */
      readonly spec: ServiceSpec
      readonly current: ServiceJson | undefined
      /** The service of this name that an earlier step removes. */
      readonly replaced?: ServiceJson
    }
)

export type ServiceStep = Extract<Step, { readonly type: 'service' }>
