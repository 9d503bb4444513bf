/**
 * Size limits for worker reports. Nodes truncate their messages, so a legitimate report stays
 * within the limits whatever a runtime or host outputs. The leader rejects larger reports.
 */
import { truncate } from '../base/wording.ts'

/** Maximum length of a message in a report, in characters. The node's log has the full text. */
const REPORT_TEXT_MAX = 2_000

/** Limit for a node's description and addresses. It is enough for a thousand addresses. */
export const NODE_REPORT_BYTES_MAX = 64 * 1024

/**
 * Limit for a task's status without its ports. It is enough for two messages of maximum length,
 * even with multi-byte characters.
 */
export const STATUS_BYTES_MAX = 16 * 1024

/** Additional allowance for each port in a task's status. */
export const STATUS_PORT_BYTES_MAX = 64

/** Limit for the record of a volume, and additional allowance for each mount in a task's status. */
export const VOLUME_REPORT_BYTES_MAX = 1536

/** @limit volumes Volumes that one node reports to the swarm. Further ones are not reported. */
export const REPORTED_VOLUMES_MAX = 4096

/** Maximum number of repositories in one report. That many fit in {@link STATUS_BYTES_MAX}. */
export const REPORTED_REPOSITORIES_MAX = 256

/** Truncates `text` to the length that a report allows. */
export function truncateReportText(text: string): string {
  return truncate(text, REPORT_TEXT_MAX)
}

/**
 * Removes the paths from an error about a volume's files. A container chooses their names, so they
 * must not be replicated.
 */
export function withoutFileNames(text: string): string {
  return text
    .replace(/(?<=cannot reproduce ).*(?= on this node: )/s, '<FILE>')
    .replace(/(\bE[A-Z\d]+: [^']*, \w+) '.*/s, '$1 <FILE>')
}
