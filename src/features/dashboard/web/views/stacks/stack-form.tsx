/** The fields of a draft. Files can be chosen, or dropped anywhere on the page. */
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { messageOf } from '../../api/api.ts'
import { Card } from '../../components/layout.tsx'
import { Notice } from '../../components/notices.tsx'
import { lineRange, originOf, readFile, type Draft, type Location } from './draft.ts'

const EXAMPLE = 'services:\n  web:\n    image: web:${TAG}\n    ports: ["8080:80"]'

/** A browser's spelling checker may send text to a server, and its form history stores it. */
const PRIVATE_TEXT = {
  spellcheck: false,
  autocomplete: 'off',
  autocapitalize: 'off',
  autocorrect: 'off',
} as const

const CHECKBOXES = [
  ['compose', 'Use Compose rules, as skein deploy does'],
  ['prune', 'Remove services that are no longer in the file'],
] as const

interface StackFormProps {
  readonly draft: Draft
  readonly isLocked: boolean
  readonly onChange: (change: Partial<Draft>) => void
  readonly onSubmit: () => void
}

export function StackForm({ draft, isLocked, onChange, onSubmit }: StackFormProps): JSX.Element {
  const [fileError, setFileError] = useState<string>()
  const load = (files: readonly File[]): void => {
    if (isLocked) return
    setFileError(undefined)
    readFiles(files).then(onChange, (error: unknown) => setFileError(messageOf(error)))
  }
  const isDragging = useFileDrop(load)
  const textProps = (field: 'name' | 'content' | 'variables'): object => ({
    ...PRIVATE_TEXT,
    id: `stack-${field}`,
    value: draft[field],
    readOnly: isLocked || (field === 'name' && originOf(draft) !== undefined),
    onInput: (event: { readonly currentTarget: HTMLInputElement }) =>
      onChange({ [field]: event.currentTarget.value }),
  })
  return (
    <Card title="Stack" aside={!isLocked && <FileChooser onChoose={load} />}>
      <form
        id="stack-form"
        class={isDragging ? 'stack-form dragging' : 'stack-form'}
        onSubmit={(event) => {
          event.preventDefault()
          onSubmit()
        }}
      >
        {fileError !== undefined && <Notice tone="bad">{fileError}</Notice>}
        <label>
          Name
          <input
            {...textProps('name')}
            required
            pattern="\s*[A-Za-z0-9][\w.\-]*\s*"
            title="Letters, digits, dots, dashes and underscores, starting with a letter or digit"
          />
        </label>
        <div class="field">
          <label for="stack-content">Stack file</label>
          <textarea {...textProps('content')} required rows={16} wrap="off" placeholder={EXAMPLE} />
          <span class="muted">Paste or drop a Compose file. It cannot refer to other files.</span>
        </div>
        <div class="field">
          <label for="stack-variables">Variables</label>
          <textarea {...textProps('variables')} rows={3} wrap="off" placeholder="TAG=1.4" />
          <span class="muted">Optional. One on each line, as in a .env file.</span>
        </div>
        <Checkboxes draft={draft} isLocked={isLocked} onChange={onChange} />
      </form>
    </Card>
  )
}

function Checkboxes({ draft, isLocked, onChange }: Omit<StackFormProps, 'onSubmit'>): JSX.Element {
  const isEdit = originOf(draft) !== undefined
  return (
    <>
      {CHECKBOXES.filter(([option]) => !isEdit || option !== 'compose').map(([option, text]) => (
        <label key={option}>
          <input
            type="checkbox"
            checked={draft[option]}
            disabled={isLocked}
            onChange={(event) => onChange({ [option]: event.currentTarget.checked })}
          />
          {text}
        </label>
      ))}
    </>
  )
}

function FileChooser({
  onChoose,
}: {
  readonly onChoose: (files: readonly File[]) => void
}): JSX.Element {
  const chooser = useRef<HTMLInputElement>(null)
  return (
    <>
      <button type="button" onClick={() => chooser.current?.click()}>
        Choose a file…
      </button>
      <input
        ref={chooser}
        type="file"
        hidden
        multiple
        onChange={({ currentTarget: input }) => {
          onChoose([...(input.files ?? [])])
          input.value = ''
        }}
      />
    </>
  )
}

/** Moves the focus to a line of the form, and selects it. */
export function showLine({ field, line }: Location): void {
  const area = document.querySelector<HTMLTextAreaElement>(`#stack-${field}`)
  if (area === null) return
  area.focus()
  area.setSelectionRange(...lineRange(area.value, line))
  const lineHeight = Number.parseFloat(getComputedStyle(area).lineHeight)
  area.scrollTo(0, line * lineHeight - area.clientHeight / 2)
}

async function readFiles(files: readonly File[]): Promise<Partial<Draft>> {
  const tooMany =
    'Choose one stack file, and at most one .env file. To merge files, use skein stack config.'
  if (files.length > 2) throw new Error(tooMany)
  const fields = new Map(await Promise.all(files.map(readFile)))
  if (fields.size < files.length) throw new Error(tooMany)
  return Object.fromEntries(fields)
}

/**
 * Accepts files on the whole page, because the browser would leave the page to show a file that
 * misses its target. Returns whether a file is being dragged over it.
 */
function useFileDrop(onDrop: (files: readonly File[]) => void): boolean {
  const [isDragging, setIsDragging] = useState(false)
  const latest = useRef(onDrop)
  latest.current = onDrop
  useEffect(() => {
    const listening = new AbortController()
    const onEvent = (event: DragEvent): void => {
      if (event.dataTransfer?.types.includes('Files') !== true) return
      event.preventDefault()
      setIsDragging(event.type === 'dragover')
      if (event.type === 'drop') latest.current([...event.dataTransfer.files])
    }
    for (const type of ['dragover', 'dragleave', 'drop'] as const) {
      addEventListener(type, onEvent, { signal: listening.signal })
    }
    return () => listening.abort()
  }, [])
  return isDragging
}
