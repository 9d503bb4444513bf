/** The forms of an entry, from its source to the wire. */
import type * as z from 'zod'
import type { ResponseOf } from '../../base/mesh-method.ts'
import type { EntryKind } from './api-types.ts'
import type { READ_METHOD, entrySchema } from './methods.ts'

export type Entry = Readonly<z.output<ReturnType<typeof entrySchema>>>

/** The uptime allows `atMs` to be corrected once the clock has been set. */
export interface StoredEntry extends Entry {
  readonly boot: string
  readonly uptimeMs: number
}

export type NodeTimeline = ResponseOf<typeof READ_METHOD>

export type SentEntry = NodeTimeline['entries'][number]

/** An entry as its source describes it. Without a subject, it is about this node. */
export interface Occurrence extends Partial<Omit<Entry, 'atMs' | 'spanMs'>> {
  readonly kind: EntryKind
  readonly severity: Entry['severity']
  readonly message: string
  /** How long ago it happened. */
  readonly agoMs?: number
}

/** Neither method throws or waits for the disk. */
export interface Recorder {
  record(occurrence: Occurrence): void
  /** Like `record`, but only counts an occurrence that follows one of its kind and subject. */
  recordRepeatable(occurrence: Occurrence): void
}

/** Identifies the problem that an entry begins or ends. */
export function problemOf({ problem, subjectId }: Entry): string {
  return `${problem} ${subjectId}`
}
