/**
 * `<data>/swarm/admitted.json` lists the tasks that this node has admitted. It exists only while
 * the swarm has admission rules, so a node without a usable replica still knows that there are
 * some. It is deleted with the rest of the swarm's data.
 */
import { join } from 'node:path'
import { readJsonFile } from '../../base/json-file.ts'
import { POLICY_ID, type AdmissionRules } from '../../store/tables/policy.ts'
import type { StoreView } from '../../store/view.ts'

export interface Admission {
  /** A hash of the task's template. */
  readonly template: string
  /** The image's manifest digest. Undefined if an older release started the task. */
  readonly digest?: string | undefined
  /** If `bind-mounts` was enforced, the paths that it allowed. */
  readonly allowedPaths?: readonly string[] | undefined
}

export interface AdmittedFile {
  /** A log index at which the swarm had admission rules. */
  readonly index: number
  /** Each service's admissions by its ID, oldest first. */
  readonly services: Readonly<Record<string, readonly Admission[]>>
}

export function admittedPath(dataDirectory: string): string {
  return join(dataDirectory, 'swarm', 'admitted.json')
}

export async function readAdmitted(dataDirectory: string): Promise<AdmittedFile | undefined> {
  // Only the daemon writes this file, and it does so atomically.
  return (await readJsonFile(admittedPath(dataDirectory))) as AdmittedFile | undefined
}

/** Returns undefined if the swarm has no admission rule. */
export function admissionRules(store: Pick<StoreView, 'get'>): AdmissionRules | undefined {
  const rules = store.get('policies', POLICY_ID)?.spec.admission
  return rules !== undefined && Object.keys(rules).length > 0 ? rules : undefined
}
