/** Shows a shell command with a button that copies it. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { printableLine } from '../../../../base/printable.ts'
import { useCommandHere } from '../dashboard-context.ts'
import { Icon } from './icon.tsx'

const CONFIRMATION_MS = 2_000

/** Build `text` with `commandLine`, which quotes names. */
export function Command({ text }: { readonly text: string }): JSX.Element {
  const code = useRef<HTMLElement>(null)
  const [isCopied, setIsCopied] = useState(false)
  useEffect(() => {
    if (!isCopied) return undefined
    const timer = setTimeout(() => setIsCopied(false), CONFIRMATION_MS)
    return () => clearTimeout(timer)
  }, [isCopied])
  // Control characters must not reach a terminal through the clipboard.
  const printable = printableLine(useCommandHere(text))
  const copy = (): void => {
    navigator.clipboard.writeText(printable).then(
      () => setIsCopied(true),
      // The browser denies access to the clipboard, so let the user copy the selection.
      () => code.current && getSelection()?.selectAllChildren(code.current),
    )
  }
  return (
    <div class="command">
      <code ref={code}>{printable}</code>
      <button type="button" class="plain" onClick={copy} title="Copy">
        <Icon name={isCopied ? 'check' : 'copy'} />
        <span class="visually-hidden">{isCopied ? 'Copied' : 'Copy the command'}</span>
      </button>
    </div>
  )
}
