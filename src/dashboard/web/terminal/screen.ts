/** The terminal emulator. It is large, so load this module only with `import()`. */
import { FitAddon } from '@xterm/addon-fit'
import { Terminal } from '@xterm/xterm'
import rules from '@xterm/xterm/css/xterm.css' with { type: 'text' }
import { adoptStyles } from './adopted-styles.ts'
import { policyDocument } from './policy-document.ts'

adoptStyles(rules)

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
    documentOverride: policyDocument(),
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
  // The browser handles Shift+Tab, which moves the focus out of the terminal.
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === 'Tab' && shiftKey))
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
