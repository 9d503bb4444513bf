/** Shows the progress of reading or writing a bundle. */
import type { ProgressOptions } from '../file/content.ts'
import { printableLine } from '../../../base/printable.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { CommandContext } from '../../../cli/parser/command.ts'

const REDRAW_INTERVAL_MS = 100

/** Uses one line of a terminal, which it clears afterwards. Otherwise it prints each step once. */
export async function withProgress<T>(
  context: CommandContext,
  { quiet }: { readonly quiet: boolean },
  action: (onProgress: NonNullable<ProgressOptions['onProgress']>) => Promise<T>,
): Promise<T> {
  const { console } = context
  let shown = { status: '', atMs: 0 }
  try {
    return await action(({ status, doneBytes, totalBytes }) => {
      const isDue = console.isTerminal && context.now() - shown.atMs >= REDRAW_INTERVAL_MS
      if (quiet || (status === shown.status && !isDue)) return
      shown = { status, atMs: context.now() }
      if (!console.isTerminal) return console.writeError(`${status}\n`)
      const sizes = [doneBytes, totalBytes].flatMap((bytes) => (bytes ? sizeText(bytes) : []))
      const line = printableLine(`${status} ${doneBytes ? sizes.join(' / ') : ''}`)
      console.write(`\r${line.slice(0, console.columns - 1)}\x1B[K`, 'verbatim')
    })
  } finally {
    if (console.isTerminal && shown.status !== '') console.write('\r\x1B[K', 'verbatim')
  }
}
