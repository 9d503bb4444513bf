/** Combines two copies of a chain of roots, either of which may start or end at a later version. */
import { updateRefusal } from '../../store/tables/trust.ts'
import { explainFailure, parseRoot, verifyRoots } from './repository.ts'

/**
 * Returns `trusted`, followed by the newer roots in `other`.
 * @throws FAILED_PRECONDITION if the chains differ or do not connect; INVALID_ARGUMENT
 */
export function extendRoots(trusted: readonly string[], other: readonly string[]): string[] {
  if (trusted.length === 0) return [...other]
  const known = explainFailure(() => trusted.map((text) => parseRoot(text).signed))
  const chain = [...trusted]
  const first = known[0]?.version ?? 1
  for (const text of other) {
    const root = explainFailure(() => parseRoot(text).signed)
    const next = first + chain.length
    if (root.version > next) {
      throw updateRefusal(
        `root version ${next} is missing; run skein trust publish on a machine that has it`,
      )
    }
    if (root.version === next) chain.push(text)
    else if (known[root.version - first]?.equals(root) === false) {
      throw updateRefusal(
        `there are two different roots with version ${root.version}; ` +
          'each root needs its own trust directory (--trust-dir)',
      )
    }
  }
  verifyRoots(chain)
  return chain
}
