/** `skein help labels` */
import { FLOATING_LABEL } from '../../store/specs/floating-label.ts'
import {
  LINK_LABEL,
  MANAGER_LABEL,
  SITE_LABEL,
  CHECK_ADDRESSES_LABEL,
} from '../../store/specs/node-labels.ts'
import { RELABEL_LABEL } from '../../store/specs/relabel-options.ts'
import { LABEL_GROUPS } from '../../store/specs/service-labels.ts'
import { indentedText } from './help.ts'

export type Group = keyof typeof LABEL_GROUPS

export const QUESTIONS: Readonly<Record<Group, string>> = {
  data: 'How do I keep my data when a node is lost?',
  outages: 'What happens when a node fails or is cut off?',
  sites: 'How do I run several sites, or save traffic on a costly link?',
  replicas: 'How do I adapt the replicas to the load and the nodes?',
  updates: 'How do I update a service safely?',
  schedules: 'How do I run a job on a schedule?',
  traffic: 'How do clients reach my service?',
  host: "How do I give tasks their node's devices, CPUs or namespaces?",
  isolation: 'How do I isolate tasks, and let them prove who they are?',
}

type OtherLabel = readonly [label: string, object: string, effect: string]

/** The labels of objects other than services. */
export const OTHER_LABELS: Partial<Record<Group, readonly OtherLabel[]>> = {
  outages: [
    [
      `${CHECK_ADDRESSES_LABEL}=IP,IP`,
      'node',
      'Names hosts whose answers show a standby that its own link works.',
    ],
    [`${MANAGER_LABEL}=candidate`, 'node', 'Lets the swarm promote the node to replace a manager.'],
  ],
  sites: [
    [`${SITE_LABEL}=NAME`, 'node', 'Groups the nodes that share an uplink.'],
    [
      `${LINK_LABEL}=metered`,
      'node',
      "Minimises the node's idle traffic. Failures take longer to detect.",
    ],
  ],
  updates: [
    [
      'skein.rotate=true',
      'secret or config',
      'With "secret create" or "config create", rotates an existing object.',
    ],
  ],
  traffic: [
    [`${FLOATING_LABEL}=ADDRESS/PREFIX`, 'node', 'Shares an address with other nodes of the site.'],
  ],
  host: [[RELABEL_LABEL, 'container', 'Lists the mounts with the SELinux option z or Z.']],
}

const INTRODUCTION = `\
Labels configure Skein's extensions to Docker's API, so they also work in stack
files and with the docker CLI. Unless it is marked otherwise, a label belongs on
a service: use --label, --label-add, or deploy.labels in a stack file. To label
a node, use 'skein node update --label-add'.
`

export function labelsHelp(): string {
  const sections = (Object.keys(LABEL_GROUPS) as Group[]).map((group) => [
    `${QUESTIONS[group]}\n`,
    ...LABEL_GROUPS[group].map(([label, { effect, expected }]) =>
      labelText(label, effect, `Value: ${expected}`),
    ),
    ...(OTHER_LABELS[group] ?? []).map(([label, object, effect]) =>
      labelText(`${label} (on a ${object})`, effect),
    ),
  ])
  return [INTRODUCTION, ...sections.map((lines) => lines.join(''))].join('\n')
}

function labelText(label: string, ...paragraphs: readonly string[]): string {
  return `  ${label}\n${paragraphs.map((text) => indentedText(text, 6)).join('')}`
}
