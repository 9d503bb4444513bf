/** The terminal emulator. It is large, so load this module only with `import()`. */
import { FitAddon } from '@xterm/addon-fit'
import { Terminal } from '@xterm/xterm'
import rules from '@xterm/xterm/css/xterm.css' with { type: 'text' }
import {
  adoptStyles,
  documentWithoutStyleElements,
  redirectStyleAttributes,
} from './inline-styles.ts'

adoptStyles(rules)
redirectStyleAttributes()

/** WCAG's minimum for text. xterm.js adjusts colours that have less contrast. */
const CONTRAST_MIN = 4.5

export interface Screen {
  readonly terminal: Terminal
  dispose(): void
}

/** Opens a terminal that fills `parent`, and takes its font and colours from it. */
export function openScreen(parent: HTMLElement): Screen {
  const { fontFamily, color, backgroundColor } = getComputedStyle(parent)
  const terminal = new Terminal({
    documentOverride: documentWithoutStyleElements(),
    fontFamily,
    fontSize: 13,
    minimumContrastRatio: CONTRAST_MIN,
    scrollback: 5_000,
    theme: { foreground: color, background: backgroundColor },
    // A program can hide any address behind the text of a link, so links are not followed.
    linkHandler: { activate: () => {} },
  })
  const fit = new FitAddon()
  terminal.loadAddon(fit)
  terminal.open(parent)
  // The browser handles Shift+Tab, and Tab once the command has ended, so that the focus can leave.
  terminal.attachCustomKeyEventHandler(
    ({ key, shiftKey }) => key !== 'Tab' || !(shiftKey || terminal.options.disableStdin),
  )
  fit.fit()
  const observer = new ResizeObserver(() => fit.fit())
  observer.observe(parent)
  return {
    terminal,
    dispose() {
      observer.disconnect()
      terminal.dispose()
    },
  }
}
