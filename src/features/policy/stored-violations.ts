/** Finds the violations of a service that the replica alone shows, for `skein status`. */
import { specsInUse } from '../../control/model/canaries.ts'
import { tryParseReference } from '../../image/oci/reference.ts'
import { mergeViolations } from '../../policy/admission/outcome.ts'
import { ruleFor } from '../../policy/admission/rules.ts'
import { serviceViolations } from '../../policy/admission/service-violations.ts'
import { fieldName } from '../../policy/admission/task-traits.ts'
import { networkViolations, unenforcedViolations } from '../../policy/network/violations.ts'
import { serviceWorkload, type Violation } from '../../policy/workload.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { PolicySpec } from '../../store/tables/policy.ts'
import type { Service } from '../../store/tables/services.ts'
import { TRUST_REPOSITORY_ID } from '../../store/tables/trust.ts'
import type { StoreView } from '../../store/view.ts'
import type * as Tuf from '../../trust/tuf/verify-image.ts'
import type { Verdict } from '../../trust/verdict.ts'

export interface ReplicaSources {
  readonly store: StoreView
  /** Loaded only if the swarm has a trust repository. */
  readonly tuf: typeof Tuf | undefined
}

/** Omits what requires the image: cosign signatures, and the user that the image sets. */
export function storedViolations(
  sources: ReplicaSources,
  policy: PolicySpec,
  service: Service,
): Violation[] {
  const lists = specsInUse(service).map((spec) => [
    ...signatureViolations(sources, policy, spec),
    ...serviceViolations(sources.store, policy.admission, { spec }),
    ...networkViolations(sources.store, policy.network, spec),
    ...unenforcedViolations(sources.store, policy.network, service),
  ])
  return mergeViolations(lists)
}

function signatureViolations(
  sources: ReplicaSources,
  { admission }: PolicySpec,
  spec: ServiceSpec,
): Violation[] {
  const rule = ruleFor(admission, 'signatures', serviceWorkload(spec))
  const { Image: image } = spec.TaskTemplate.ContainerSpec
  const verdict = rule && storedVerdict(sources, image)
  if (rule === undefined || verdict === undefined || verdict.kind === 'signed') return []
  if (verdict.kind === 'unsigned' && rule.cosignKeys.length > 0) return []
  const reason = `image ${image.split('@', 1)[0]}: ${verdict.reason}`
  return [{ rule: 'signatures', mode: rule.mode, field: fieldName('service', 'image'), reason }]
}

/** Returns undefined if the replica cannot tell, as for an image ID. */
function storedVerdict({ store, tuf }: ReplicaSources, reference: string): Verdict | undefined {
  if (store.get('trust', TRUST_REPOSITORY_ID) === undefined) {
    return { kind: 'unsigned', reason: 'the swarm has no trust repository' }
  }
  const image = tryParseReference(reference)
  if (tuf === undefined || image?.digest === undefined) return undefined
  return tuf.verifyImage(store, { ...image, digest: image.digest }, { acceptsSuperseded: true })
}
