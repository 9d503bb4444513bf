/** A shell in a container. It starts only on request, and ends when the user leaves the view. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { shellWords } from '../../../../formats/shell-words.ts'
import { commandLine } from '../../actions.ts'
import { messageOf } from '../api/api.ts'
import { EquivalentCommand } from '../components/dialog.tsx'
import { Card } from '../components/layout.tsx'
import { Notice } from '../components/notices.tsx'
import { useDashboard } from '../dashboard-context.ts'
import type { Screen } from './screen.ts'
import { connectShell, type ShellEnd } from './shell-session.ts'
import './shell.css'

const BASH_OR_SH = ['sh', '-c', 'command -v bash >/dev/null && exec bash || exec sh']

interface ShellProps {
  readonly containerId: string
  /** Why no new shell can be opened. */
  readonly obstacle: string | undefined
}

interface Run {
  readonly number: number
  readonly command: readonly string[]
  readonly end?: ShellEnd | { readonly type: 'closed' }
}

export function Shell({ containerId, obstacle }: ShellProps): JSX.Element {
  const [text, setText] = useState('')
  const [run, setRun] = useState<Run>()
  const button = useRef<HTMLButtonElement>(null)
  const command = text.trim() === '' ? BASH_OR_SH : shellWords(text)
  const isOpen = run !== undefined && run.end === undefined
  const finish = (end: NonNullable<Run['end']>): void => {
    setRun((current) => current && { ...current, end })
    button.current?.focus()
  }
  const toggle = (event: Event): void => {
    event.preventDefault()
    if (isOpen) finish({ type: 'closed' })
    else if (command !== undefined) setRun({ number: (run?.number ?? 0) + 1, command })
  }
  return (
    <Card title="Shell">
      <form class="shell-form" onSubmit={toggle}>
        <label>
          Command
          <input
            class="mono"
            placeholder="bash, or else sh"
            autocapitalize="off"
            spellcheck={false}
            disabled={isOpen}
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        <button
          ref={button}
          class={isOpen ? undefined : 'primary'}
          disabled={!isOpen && (obstacle !== undefined || command === undefined)}
        >
          {isOpen ? 'Close shell' : 'Open shell'}
        </button>
      </form>
      {command === undefined && <Notice tone="warning">A quote is not closed.</Notice>}
      {!isOpen && obstacle !== undefined && <Notice tone="idle">{obstacle}</Notice>}
      <div role="status" class="shell-status">
        {run && <RunStatus run={run} />}
      </div>
      {run && <Session key={run.number} {...{ containerId, run }} onEnd={finish} />}
      {command && containerId !== '' && (
        <EquivalentCommand
          text={commandLine(['exec', '-it', containerId.slice(0, 12), ...command])}
        />
      )}
    </Card>
  )
}

function RunStatus({ run: { end, command } }: { readonly run: Run }): JSX.Element {
  switch (end?.type) {
    case undefined:
      return (
        <p class="muted">
          Press <kbd>Shift</kbd>+<kbd>Tab</kbd> to move the focus out of the terminal. The shell
          ends when you leave this view.
        </p>
      )
    case 'closed':
      return <Notice tone="idle">The shell was closed.</Notice>
    case 'exited':
      return <Notice tone="idle">The shell exited with code {end.exitCode}.</Notice>
    case 'not-found':
      return (
        <Notice tone="warning">
          {command === BASH_OR_SH
            ? 'This image has no shell: it does not contain sh. '
            : `The command was not found in this image. `}
          Enter the path of a program that the image contains, or use an image that includes a
          shell.
        </Notice>
      )
    case 'failed':
      return (
        <Notice tone="bad">
          <p class="sentence">{end.message}</p>
        </Notice>
      )
    default:
      return end satisfies never
  }
}

interface SessionProps {
  readonly containerId: string
  readonly run: Run
  readonly onEnd: (end: ShellEnd) => void
}

/** The terminal stays on screen after its command has ended. */
function Session({ containerId, run: { command, end }, onEnd }: SessionProps): JSX.Element {
  const { api } = useDashboard()
  const parent = useRef<HTMLDivElement>(null)
  const [screen, setScreen] = useState<Screen>()
  const [isReadable, setIsReadable] = useState(false)
  useEffect(() => {
    let opened: Screen | undefined
    const open = async (): Promise<void> => {
      const { openScreen } = await import('./screen.ts')
      if (parent.current === null) return
      opened = openScreen(parent.current)
      setScreen(opened)
    }
    open().catch((error: unknown) => {
      const message = `The terminal could not be loaded; reload the page. ${messageOf(error)}`
      onEnd({ type: 'failed', message })
    })
    return () => opened?.dispose()
  }, [])
  useEffect(() => {
    if (screen === undefined) return undefined
    screen.terminal.options.disableStdin = end !== undefined
    if (end !== undefined) return undefined
    screen.terminal.focus()
    return connectShell(api, screen.terminal, { containerId, command, onEnd })
  }, [screen, end])
  useEffect(() => {
    if (screen !== undefined) screen.terminal.options.screenReaderMode = isReadable
  }, [screen, isReadable])
  return (
    <>
      <label class="muted">
        <input type="checkbox" checked={isReadable} onChange={() => setIsReadable(!isReadable)} />
        Screen reader mode
      </label>
      <div class="shell-frame">
        <div ref={parent} class="shell-screen" />
      </div>
    </>
  )
}
