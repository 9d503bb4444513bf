/** The console that commands write to. It escapes terminal control characters. */
import { printableText } from '../../base/printable.ts'
import type { Console } from '../parser/command.ts'

/** Matches an escape character in a template, either literal or written as a Go escape sequence. */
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
 * Writes the output of a `--format` template. Output to a pipe or file is not escaped. Output to a
 * terminal is escaped unless the template itself contains escape sequences, such as colours.
 */
export function writeTemplateResult(console: Console, template: string, text: string): void {
  const isVerbatim = !console.isTerminal || TEMPLATE_ESCAPE.test(template)
  console.write(text, isVerbatim ? 'verbatim' : undefined)
}
