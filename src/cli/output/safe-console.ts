/** The console that commands write to. It escapes whatever could control a terminal. */
import { printableText } from '../../base/printable.ts'
import type { Console } from '../parser/command.ts'

/** An escape character in a template, typed as itself or in one of Go's notations. */
const TEMPLATE_ESCAPE = /\\(?:033|x1b|u001b)|(?![\t\n])\p{Cc}/iu

/** Wraps `device` so that all text is escaped, unless the caller marks it as verbatim. */
export function safeConsole(device: Console): Console {
  return {
    ...device,
    write: (text, mode) => device.write(mode === 'verbatim' ? text : printableText(text)),
    writeError: (text, mode) => device.writeError(mode === 'verbatim' ? text : printableText(text)),
  }
}

/**
 * Writes the result of a `--format` template. A pipe or file gets the exact text, and so does a
 * terminal if the template has escape sequences of its own, such as colours.
 */
export function writeTemplateResult(console: Console, template: string, text: string): void {
  const isExact = !console.isTerminal || TEMPLATE_ESCAPE.test(template)
  console.write(text, isExact ? 'verbatim' : undefined)
}
