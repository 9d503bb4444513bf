/** A node's labels, with the actions that add and remove them. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { Card } from '../../components/layout.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { nodeReference } from './node-facts.ts'

export function NodeLabels({ node }: { readonly node: NodeSummary }): JSX.Element {
  const reference = nodeReference(node, useSwarm())
  const labels = Object.entries(node.Labels).toSorted(([a], [b]) => byName(a, b))
  return (
    <Card title="Labels" aside={<AddLabel node={node} reference={reference} />}>
      {labels.length === 0 ? (
        <p class="muted">This node has no labels. Services use labels to choose their nodes.</p>
      ) : (
        <ul class="node-labels">
          {labels.map(([key, value]) => (
            <li key={key}>
              <code>{value === '' ? key : `${key}=${value}`}</code>
              <ActionButton
                text="Remove"
                label={`Remove label ${key}`}
                title={`Remove label ${key}?`}
                action={{ type: 'remove-label', node: reference, key }}
                doneText={`Removed label ${key} from ${node.Name}`}
                isDestructive
              >
                <p>Tasks whose constraints require this label will leave {node.Name}.</p>
              </ActionButton>
            </li>
          ))}
        </ul>
      )}
    </Card>
  )
}

interface AddLabelProps {
  readonly node: NodeSummary
  readonly reference: string
}

function AddLabel({ node, reference }: AddLabelProps): JSX.Element {
  const [fields, setFields] = useState({ key: '', value: '' })
  const key = fields.key.trim()
  const isValid = key !== '' && !key.includes('=')
  const field = (name: keyof typeof fields, title: string): JSX.Element => (
    <label>
      {title}
      <input
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        value={fields[name]}
        onInput={({ currentTarget: { value } }) =>
          setFields((last) => ({ ...last, [name]: value }))
        }
      />
    </label>
  )
  return (
    <ActionButton
      text="Add label"
      title={`Add a label to ${node.Name}`}
      action={
        isValid ? { type: 'add-label', node: reference, key, value: fields.value } : undefined
      }
      doneText={`Labelled ${node.Name}`}
      obstacle={
        key.includes('=') ? 'A key cannot contain “=”. Put the rest in the value.' : undefined
      }
      onOpen={() => setFields({ key: '', value: '' })}
    >
      {field('key', 'Key')}
      {field('value', 'Value')}
      {Object.hasOwn(node.Labels, key) && (
        <p>
          This replaces the current value, <code>{node.Labels[key]}</code>.
        </p>
      )}
      <p class="muted">Tasks leave the node if their constraints no longer match it.</p>
    </ActionButton>
  )
}
