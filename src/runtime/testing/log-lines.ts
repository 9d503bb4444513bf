import { readTaskLog, type LogLine } from '../output/task-log.ts'

/** @yields the lines of {@link readTaskLog} one at a time */
export async function* readLines(
  ...parameters: Parameters<typeof readTaskLog>
): AsyncGenerator<LogLine> {
  for await (const lines of readTaskLog(...parameters)) yield* lines
}
