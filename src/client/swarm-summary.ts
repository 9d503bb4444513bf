/** A swarm's line in `skein status --all-contexts` and in the dashboard's list of swarms. */
import type { Problem } from '../api/problems/problem.ts'

export interface StackSummary {
  readonly Name: string
  /** `bundle 12` for a stack that came in a bundle, and otherwise a summary of its images. */
  readonly Version: string
  readonly Images: readonly string[]
}

export interface SwarmSummary {
  readonly Context: string
  /** The host that answered, or else the context's first. */
  readonly Host: string
  /** `unhealthy` means that something is out of service. Other problems make a swarm `degraded`. */
  readonly Health: 'healthy' | 'degraded' | 'unhealthy' | 'locked' | 'no swarm' | 'unreachable'
  /** The worst problem, or why the swarm is unreachable. Empty if it is healthy. */
  readonly Problem: string
  /** The problems that fail a check, worst first. */
  readonly Problems: readonly Problem[]
  /** The releases of Skein that its nodes run, oldest first. A worker reports only its own. */
  readonly Releases: readonly string[]
  /** Null unless a manager answered. */
  readonly Stacks: readonly StackSummary[] | null
}

export function stacksText({ Stacks }: SwarmSummary): string {
  if (Stacks === null) return 'unknown'
  return Stacks.map(({ Name, Version }) => `${Name} (${Version})`).join(', ') || 'none'
}

/** Returns a note such as ` (and 2 more)`, or an empty string. */
export function moreProblemsText({ Problems }: SwarmSummary): string {
  return Problems.length > 1 ? ` (and ${Problems.length - 1} more)` : ''
}
