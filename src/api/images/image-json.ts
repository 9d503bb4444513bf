/** Converts images to Docker's API format. Source: `npm run compare`, 010. */
import type { ImageDetails, ImageSummary } from '../../image/interfaces.ts'
import type { CatalogueImage } from './catalogue-json.ts'
import { countLiveCopies, type ImageLocation } from './image-locations.ts'
import { fieldsUntil } from '../../http/version.ts'
import { goArchitecture } from '../system/version-json.ts'

export interface ImageJson {
  readonly Id: string
  readonly Created: number
  readonly Size: number
  readonly RepoTags: readonly string[]
  readonly RepoDigests: readonly string[]
  /** Number of live nodes that have the image. Older daemons omit it. */
  readonly Copies?: number
  readonly Containers: number
  readonly Labels: Readonly<Record<string, string>> | null
  readonly ParentId: string
  readonly SharedSize: number
}

/** An entry in an image's history. */
export interface ImageHistoryJson {
  readonly Id: string
  readonly Created: number
  readonly CreatedBy: string
  readonly Comment: string
  readonly Size: number
  readonly Tags: readonly string[] | null
}

export interface ImageInspectJson extends Pick<
  ImageJson,
  'Id' | 'RepoTags' | 'RepoDigests' | 'Size'
> {
  readonly Parent: string
  readonly Comment: string
  readonly Created: string
  readonly DockerVersion: string
  readonly Author: string
  readonly Architecture: string
  readonly Variant?: string | undefined
  readonly Os: string
  readonly Config: Readonly<Record<keyof typeof EMPTY_CONFIG, unknown>>
  readonly GraphDriver: ReturnType<typeof graphDriverJson>
  readonly RootFS: { readonly Type: string; readonly Layers: readonly string[] }
  readonly Metadata: { readonly LastTagTime: string }
  readonly Copies?: CatalogueImage['Copies']
}

/** Shortens `docker.io/library/web:1` to the familiar form `web:1`. */
export function shortName(name: string): string {
  return name.replace(/^(?:docker\.io\/)?(?:library\/)?/, '')
}

/**
 * Builds one entry of `GET /images/json`. `Copies` is a Skein extension: the number of live nodes
 * that have the image.
 */
export function imageJson(
  image: ImageSummary,
  apiVersion: string,
  locations?: readonly ImageLocation[],
): ImageJson {
  return {
    Containers: -1,
    Copies: locations === undefined ? 1 : countLiveCopies(locations),
    Created: Math.floor(Date.parse(image.createdAt) / 1000) || 0,
    Id: image.id,
    Labels: Object.keys(image.labels).length === 0 ? null : image.labels,
    ParentId: '',
    RepoDigests: repositoryDigests(image),
    RepoTags: image.tags,
    SharedSize: -1,
    Size: image.sizeBytes,
    ...virtualSize(image, apiVersion),
  }
}

/** Repeats the size under the name that older clients read. */
function virtualSize({ sizeBytes }: ImageSummary, apiVersion: string) {
  return fieldsUntil('1.44', apiVersion, { VirtualSize: sizeBytes })
}

/** Builds one entry of `Copies`, a Skein extension that lists where an image is stored. */
export function locationJson({
  node,
  state,
  message,
}: ImageLocation): CatalogueImage['Copies'][number] {
  return {
    NodeID: node.id,
    Hostname: node.description.hostname,
    NodeState: node.status.state,
    State: state,
    Message: message,
  }
}

/** Builds the response of `GET /images/{name}/json`. */
export function imageInspectJson(
  image: ImageDetails,
  apiVersion: string,
  locations?: readonly ImageLocation[],
): ImageInspectJson {
  return {
    Id: image.id,
    ...namesJson(image),
    Parent: '',
    Comment: image.comment,
    Created: image.createdAt,
    ...fieldsUntil('1.45', apiVersion, { Container: '', ContainerConfig: EMPTY_CONFIG }),
    DockerVersion: image.dockerVersion ?? '',
    Author: image.author,
    Architecture: goArchitecture(image.platform.architecture),
    Variant: image.platform.variant,
    Os: image.platform.os,
    Size: image.sizeBytes,
    ...virtualSize(image, apiVersion),
    Config: configJson(image.config),
    GraphDriver: graphDriverJson(image),
    RootFS: { Type: 'layers', Layers: image.layers.map(({ diffId }) => diffId) },
    Metadata: { LastTagTime: image.taggedAt ?? '0001-01-01T00:00:00Z' },
    ...(locations && { Copies: locations.map(locationJson) }),
  }
}

/** Returns the names of all of an image's manifests. */
export function namesJson(image: ImageDetails): Pick<ImageJson, 'RepoTags' | 'RepoDigests'> {
  const manifests = [image, ...(image.aliases ?? [])]
  return {
    RepoTags: manifests.flatMap(({ tags }) => tags),
    RepoDigests: manifests.flatMap(repositoryDigests),
  }
}

/** Returns the directories of the layers that are unpacked, topmost first. */
export function layerDirectories(image: ImageDetails | undefined): readonly string[] {
  return (image?.layers ?? []).flatMap(({ directory }) => directory ?? []).toReversed()
}

function graphDriverJson(image: ImageDetails) {
  const [UpperDir, ...lower] = layerDirectories(image)
  return { Data: { LowerDir: lower.join(':') || undefined, UpperDir }, Name: 'overlay2' }
}

/** The zero values of Docker's container config, used for fields that an image does not set. */
const EMPTY_CONFIG = {
  Hostname: '',
  Domainname: '',
  User: '',
  AttachStdin: false,
  AttachStdout: false,
  AttachStderr: false,
  Tty: false,
  OpenStdin: false,
  StdinOnce: false,
  Env: null,
  Cmd: null,
  Image: '',
  Volumes: null,
  WorkingDir: '',
  Entrypoint: null,
  OnBuild: null,
  Labels: null,
}

function configJson(config: ImageDetails['config']) {
  const defined = Object.entries(config).filter(([, value]) => value !== null)
  return { ...EMPTY_CONFIG, ...Object.fromEntries(defined) }
}

/** Builds `GET /images/{name}/history`. Only the newest step has the image's ID and tags. */
export function historyJson({ id, tags, history }: ImageDetails): ImageHistoryJson[] {
  return history.map((step, index) => ({
    Comment: step.comment,
    Created: Math.floor(Date.parse(step.createdAt) / 1000) || 0,
    CreatedBy: step.createdBy,
    Id: index === 0 ? id : '<missing>',
    Size: step.sizeBytes,
    Tags: index === 0 && tags.length > 0 ? tags : null,
  }))
}

/** Strips the tag and digest from a reference. */
export function repositoryOf(reference: string): string {
  return reference.replace(/@.*/s, '').replace(/:[^:/]*$/, '')
}

function repositoryDigests(image: ImageSummary): string[] {
  return [...new Set(image.tags.map((tag) => `${repositoryOf(tag)}@${image.digest}`))]
}
