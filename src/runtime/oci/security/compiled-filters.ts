/**
 * Reuses the seccomp programs that crun has compiled. Compiling the default filter takes a third of
 * the CPU time that crun needs for a container, and Debian's build has no cache of its own.
 *
 * crun leaves the program in the container's state directory, and accepts one in an annotation. The
 * spec keeps its `seccomp` section, so a version that ignores the annotation compiles it as usual.
 * Source: crun(1), `run.oci.seccomp_bpf_data`.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { BoundedMap } from '../../../base/bounded-map.ts'
import { ignoreErrno } from '../../../base/errors.ts'
import type { OciRuntime } from '../runtime.ts'
import type { OciSpec } from '../spec.ts'

/** Annotations with this prefix change how crun builds the program. */
const ANNOTATION_PREFIX = 'run.oci.seccomp'
export const PROGRAM_ANNOTATION = `${ANNOTATION_PREFIX}_bpf_data`
const PROGRAMS_MAX = 8

export class CompiledFilters {
  readonly #runtime: OciRuntime
  /** Programs in base64, keyed by the JSON of their filter. */
  readonly #programs = new BoundedMap<string, string>(PROGRAMS_MAX)

  constructor(runtime: OciRuntime) {
    this.#runtime = runtime
  }

  /** Adds the program for the spec's filter, if there is one. */
  annotate(spec: OciSpec): OciSpec {
    const key = this.#keyOf(spec)
    const program = key === undefined ? undefined : this.#programs.get(key)
    if (program === undefined) return spec
    return { ...spec, annotations: { ...spec.annotations, [PROGRAM_ANNOTATION]: program } }
  }

  /** Keeps the program of a container that has just been created from `spec`. */
  async remember(spec: OciSpec, containerId: string): Promise<void> {
    const key = this.#keyOf(spec)
    if (key === undefined) return
    const path = join(this.#runtime.stateRoot, containerId, 'seccomp.bpf')
    const program = await readFile(path, 'base64').catch(ignoreErrno('ENOENT'))
    if (program) this.#programs.set(key, program)
  }

  /** Returns undefined unless crun compiles the spec's program from its filter alone. */
  #keyOf({ annotations, linux: { seccomp } }: OciSpec): string | undefined {
    if (this.#runtime.name !== 'crun' || seccomp === undefined) return undefined
    if (Object.keys(annotations).some((name) => name.startsWith(ANNOTATION_PREFIX)))
      return undefined
    return JSON.stringify(seccomp)
  }
}
