/** Checks a task or container on its node, where its image and its mounts are known. */
import type { ReadyImage } from '../../image/interfaces.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import type { Violation, Workload } from '../workload.ts'
import { mountViolations } from './node-mounts.ts'
import { ruleFor, traitViolations } from './rules.ts'
import { checkSignature, digestOfContent } from './signatures.ts'
import type { SignatureOptions, SignatureSources } from './signatures.ts'
import { fieldName, taskTraits, type TaskSettings } from './task-traits.ts'
import { resolvedUserTraits } from './user-traits.ts'

export interface NodeSources extends SignatureSources {
  readonly volumes: Pick<NodeVolumes, 'find'>
}

/** A task or container that is about to run. */
export interface Candidate extends TaskSettings {
  readonly workload: Workload
  /** Root in a user namespace is not root on the node, so `root-user` allows it. */
  readonly isRemapped: boolean
  readonly image: Pick<ReadyImage, 'digest' | 'layerDirectories' | 'config'>
}

/** Applies every admission rule. */
export async function nodeViolations(
  sources: NodeSources,
  rules: AdmissionRules,
  candidate: Candidate,
  options: SignatureOptions,
): Promise<Violation[]> {
  const { workload, kind, spec, image } = candidate
  const { Mounts: mounts, ...ContainerSpec } = spec.ContainerSpec
  const { Image: reference, User: user } = ContainerSpec
  const traits = taskTraits({ ...candidate, spec: { ...spec, ContainerSpec } })
  if (!candidate.isRemapped && ruleFor(rules, 'rootUser', workload) !== undefined) {
    const setting = { field: fieldName(kind, 'user'), user, imageUser: image.config.user }
    traits.push(...(await resolvedUserTraits(setting, image.layerDirectories)))
  }
  const violations = [
    ...traitViolations(rules, workload, traits),
    ...(await mountViolations(sources.volumes, rules, { workload, mounts })),
  ]
  const rule = ruleFor(rules, 'signatures', workload)
  if (rule === undefined) return violations
  const content = `image@${image.digest}`
  const digest = (await digestOfContent(sources.images, { reference, content })) ?? image.digest
  const setting = { field: fieldName(kind, 'image'), reference, digest }
  return [...violations, ...(await checkSignature(sources, rule, setting, options)).violations]
}
