/** Checks mounts against what only their node knows: its symbolic links and existing volumes. */
import { realpath } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import type { Violation, Workload } from '../workload.ts'
import { mountTraits } from './mount-traits.ts'
import { isWithin, ruleFor, traitViolations } from './rules.ts'
import { fieldName } from './task-traits.ts'
import type { Trait } from './traits.ts'

type Volumes = Pick<NodeVolumes, 'find'>

interface Mounting {
  readonly workload: Workload
  /** The mounts, with their templates expanded. */
  readonly mounts: readonly MountSpec[] | undefined
}

/** The result includes the violations that the mounts have as they are written. */
export async function mountViolations(
  volumes: Volumes,
  rules: AdmissionRules,
  { workload, mounts }: Mounting,
): Promise<Violation[]> {
  const field = fieldName(workload.kind === 'service' ? 'service' : 'container', 'mounts')
  const actual = await Promise.all((mounts ?? []).map((mount) => withOptions(volumes, mount)))
  const traits = mountTraits(actual, field)
  const written = traitViolations(rules, workload, traits)
  const rule = ruleFor(rules, 'bindMounts', workload)
  if (rule === undefined) return written
  const unrefused = traits.filter((trait) => !written.some((item) => item.field === trait.field))
  const resolved = await Promise.all(unrefused.map(resolveTrait))
  // A container that mounts the outer of two allowed paths could replace the inner one with a link.
  const outermost = rule.allow.filter(
    (path) => !rule.allow.some((other) => other !== path && isWithin(path, other)),
  )
  const allow = await Promise.all(outermost.map(resolveLinks))
  return [...written, ...traitViolations({ bindMounts: { ...rule, allow } }, workload, resolved)]
}

/** Returns the paths that an admitted workload's mounts must stay in when it restarts. */
export function enforcedPaths(
  rules: AdmissionRules,
  workload: Workload,
): readonly string[] | undefined {
  const rule = ruleFor(rules, 'bindMounts', workload)
  return rule?.mode === 'enforce' ? rule.allow : undefined
}

/** Finds the mounts that have left the paths that they were admitted for, such as by a new link. */
export function escapedMounts(
  volumes: Volumes,
  allow: readonly string[],
  mounting: Mounting,
): Promise<Violation[]> {
  return mountViolations(volumes, { bindMounts: { mode: 'enforce', allow } }, mounting)
}

/** A mount that only names a volume gets the options with which the volume was created. */
async function withOptions(volumes: Volumes, mount: MountSpec): Promise<MountSpec> {
  const { Type, Source: name = '' } = mount
  const Options = Type === 'volume' && name !== '' ? (await volumes.find(name))?.options : undefined
  return Options === undefined ? mount : { ...mount, VolumeOptions: { DriverConfig: { Options } } }
}

async function resolveTrait(trait: Trait): Promise<Trait> {
  if (trait.type !== 'host-path' || trait.path === undefined) return trait
  const path = await resolveLinks(trait.path)
  return { ...trait, path, subject: `${trait.subject}, which leads to ${path} on this node,` }
}

/** Resolves the part of a path that exists. */
async function resolveLinks(path: string): Promise<string> {
  if (!isAbsolute(path)) return path
  try {
    return await realpath(path)
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENOTDIR', 'ELOOP')) throw error
    return join(await resolveLinks(dirname(path)), basename(path))
  }
}
