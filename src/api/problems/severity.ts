/** How serious each kind of problem is, for alerts and the timeline. */

/** The kinds that mean that something is out of service, or that data is being lost. */
const CRITICAL_KINDS: ReadonlySet<string> = new Set([
  'quorum-lost',
  'no-leader',
  'node-error',
  'site-offline',
  'node-down',
  'node-cloned',
  'crash-loop',
  'replicas-missing',
  'standby-copy-old',
])

export function problemSeverity(kind: string): 'critical' | 'warning' {
  return CRITICAL_KINDS.has(kind) ? 'critical' : 'warning'
}

/** Whether the problem's subject is out of service. */
export function isOutage({ kind }: { readonly kind: string }): boolean {
  return CRITICAL_KINDS.has(kind) || kind === 'job-failed' || kind === 'service-held'
}

export function isLeaderless({ kind }: { readonly kind: string }): boolean {
  return kind === 'quorum-lost' || kind === 'no-leader'
}
