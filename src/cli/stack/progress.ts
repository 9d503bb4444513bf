/** Waits for a stack's services, and shows their combined progress. */
import type { CommandContext } from '../parser/command.ts'
import { ConvergenceWait } from '../progress.ts'
import { progressLine, type ServiceProgress } from '../../stack/progress/progress-state.ts'

/** Resolves to the exit code. */
export function waitForServices(
  context: CommandContext,
  stack: string,
  ids: readonly string[],
  options: { readonly quiet: boolean; readonly timeoutMs: number },
): Promise<number> {
  return new ConvergenceWait(context, { ...options, stack, ids, lines: stackLines }).run()
}

export function stackLines(services: readonly ServiceProgress[], nowMs: number): string[] {
  const total = (count: 'done' | 'desired'): number =>
    services.reduce((sum, progress) => sum + progress[count], 0)
  const lines = services
    .toSorted((a, b) => (a.service.Spec.Name < b.service.Spec.Name ? -1 : 1))
    .map((progress) => progressLine(progress, nowMs))
  return [`overall progress: ${total('done')} out of ${total('desired')} tasks`, ...lines]
}
