/** Shows a dry run, and messages that may refer to a line of the form. */
import type { JSX } from 'preact'
import type { StackPlanJson } from '../../../../../api/stacks/plan-json.ts'
import { changeSections, summaryLines } from '../../../../../stack/prediction-text.ts'
import type { ChangeSection } from '../../../../../stack/prediction-text.ts'
import { Badge } from '../../components/badge.tsx'
import { Notice } from '../../components/notices.tsx'
import type { StateLabel, Tone } from '../../swarm/states.ts'
import { locate } from './draft.ts'
import { showLine } from './stack-form.tsx'

const ACTION_LABELS: Readonly<Record<NonNullable<ChangeSection['action']>, StateLabel>> = {
  create: { tone: 'good', text: 'create' },
  update: { tone: 'busy', text: 'update' },
  remove: { tone: 'bad', text: 'remove' },
}

export function PlanView({ plan }: { readonly plan: StackPlanJson }): JSX.Element {
  return (
    <>
      <p role="status">{summaryLines(plan).join(' ')}</p>
      <Messages tone="warning" messages={[...plan.Notices, ...plan.Warnings]} />
      {plan.Changed && (
        <ul class="plan" aria-label="Changes">
          {changeSections(plan).map((section) => (
            <Section key={`${section.kind} ${section.name}`} section={section} />
          ))}
        </ul>
      )}
    </>
  )
}

function Section({ section }: { readonly section: ChangeSection }): JSX.Element {
  const { action, kind, name, fields, tasks } = section
  return (
    <li>
      <Badge
        {...(action === undefined ? { tone: 'idle', text: 'affects' } : ACTION_LABELS[action])}
      />
      <div>
        <p>
          <span class="muted">{kind}</span> <strong>{name}</strong>
        </p>
        {fields.length > 0 && (
          <ul class="plan-fields mono">
            {fields.map((field) => (
              <li key={field}>{field}</li>
            ))}
          </ul>
        )}
        {tasks.map(([label, text]) => {
          const isProblem = label === 'pending' || label === 'warning'
          return (
            <p key={`${label} ${text}`}>
              {isProblem ? (
                <Badge tone="warning" text={label} />
              ) : (
                <span class="muted">{label}</span>
              )}{' '}
              {text}
            </p>
          )
        })}
      </div>
    </li>
  )
}

interface MessagesProps {
  readonly tone: Tone
  readonly messages: readonly string[]
}

/** Renders nothing if there are no messages. */
export function Messages({ tone, messages }: MessagesProps): JSX.Element | null {
  if (messages.length === 0) return null
  return (
    <Notice tone={tone}>
      <ul class="stack-messages">
        {messages.map(locate).map(({ location, text }, index) => (
          <li key={index}>
            {location && (
              <button type="button" class="plain" onClick={() => showLine(location)}>
                {location.field === 'content' ? 'Line' : 'Variables, line'} {location.line}
              </button>
            )}{' '}
            {text}
          </li>
        ))}
      </ul>
    </Notice>
  )
}
