/** A modal form. The browser traps the focus, closes it on Escape and restores the focus. */
import type { ComponentChildren, JSX } from 'preact'
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { messageOf } from '../api/api.ts'
import { useDashboard } from '../dashboard-context.ts'
import { Command } from './command.tsx'
import { Notice } from './notices.tsx'

export interface DialogProps {
  readonly title: string
  readonly submitText: string
  /**
   * The equivalent command, or '' if there is none. Undefined while the form is incomplete, which
   * disables submitting.
   */
  readonly command: string | undefined
  /** Colours the button, and puts the focus on Cancel unless the form has a field. */
  readonly isDestructive?: boolean | undefined
  /** Text that the user must type to enable the button. */
  readonly typeToConfirm?: string | undefined
  /** Why the form cannot be submitted. */
  readonly obstacle?: string | undefined
  /** If this rejects, the dialog stays open and shows the error. */
  readonly onSubmit: () => Promise<void>
  readonly onClose: () => void
  /** A description of the effects, and the form's fields. */
  readonly children?: ComponentChildren
}

/** Open for as long as it is mounted. */
export function Dialog(props: DialogProps): JSX.Element {
  const { title, command, isDestructive = false, typeToConfirm = '', obstacle, onClose } = props
  const dialog = useRef<HTMLDialogElement>(null)
  const id = useId()
  const { Context } = useDashboard().session
  const [typed, setTyped] = useState('')
  const [isBusy, setIsBusy] = useState(false)
  const [error, setError] = useState<string>()
  const isReady = command !== undefined && obstacle === undefined && typed.trim() === typeToConfirm
  useLayoutEffect(() => {
    dialog.current?.showModal()
    const fallback = isDestructive || !isReady ? '.cancel' : '[type=submit]'
    dialog.current?.querySelector<HTMLElement>(`input, select, ${fallback}`)?.focus()
  }, [])
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault()
    if (!isReady || isBusy) return
    setIsBusy(true)
    setError(undefined)
    try {
      await props.onSubmit()
      dialog.current?.close()
    } catch (failure) {
      setError(messageOf(failure))
    } finally {
      setIsBusy(false)
    }
  }
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={onClose}>
      <form onSubmit={(event) => void submit(event)}>
        <h2 id={id}>
          {Context !== undefined && <span class="muted">In {Context}: </span>}
          {title}
        </h2>
        {props.children}
        {typeToConfirm !== '' && <Confirmation text={typeToConfirm} onInput={setTyped} />}
        {command && <EquivalentCommand text={command} />}
        {obstacle !== undefined && <Notice tone="warning">{obstacle}</Notice>}
        {error !== undefined && <Notice tone="bad">{error}</Notice>}
        <div class="row end">
          <button type="button" class="cancel" onClick={() => dialog.current?.close()}>
            {isBusy ? 'Close' : 'Cancel'}
          </button>
          <button type="submit" class={isDestructive ? 'danger' : 'primary'} disabled={!isReady}>
            {isBusy ? 'Working…' : props.submitText}
          </button>
        </div>
      </form>
    </dialog>
  )
}

interface ConfirmationProps {
  readonly text: string
  readonly onInput: (text: string) => void
}

function Confirmation({ text, onInput }: ConfirmationProps): JSX.Element {
  return (
    <label>
      <span>
        Type <code>{text}</code> to confirm
      </span>
      <input
        autocomplete="off"
        autocapitalize="off"
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </label>
  )
}

export function EquivalentCommand({ text }: { readonly text: string }): JSX.Element {
  return (
    <div class="field">
      <span class="muted">Equivalent command</span>
      <Command text={text} />
    </div>
  )
}
