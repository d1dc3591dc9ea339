// A value in the format that the user chooses.
import { useMemo, useState } from 'preact/hooks';
import type { KeyValue } from '../../api/keys';
import { t } from '../../i18n';
import { Code, ShowMore } from '../../ui/code';
import { Badge, Button, download } from '../../ui/controls';
import { toast } from '../../ui/dialog';
import { Icon } from '../../ui/icon';
import { useLoad } from '../../ui/load';
import { type Params, link } from '../../ui/router';
import { Await, Empty, Notice } from '../../ui/states';
import { toArray, toText } from '../../values/bytes';
import { type Format, formatsOf } from '../../values/formats';
import {
  type Envelope,
  type FieldNode,
  MASK,
  decodeObject,
  isEncrypted,
  isSecret,
  loadSchema,
  maskSecret,
  readEnvelope,
} from '../../values/kubernetes';

const PAGE_FIELDS = 100;
const PAGE_CHARACTERS = 4000;

/** Larger subtrees start collapsed. */
const MAX_OPEN_FIELDS = 1000;

const size = (node: FieldNode): number => (node.children ?? []).reduce((sum, child) => sum + size(child), 1);

function Leaf({ node: { name, value = '', isNumber } }: { node: FieldNode }) {
  const [limit, setLimit] = useState(PAGE_CHARACTERS);
  return (
    <li class="leaf">
      <span class="token-key">{name.slice(0, PAGE_CHARACTERS)}</span>
      <span class={isNumber ? 'token-number' : value === MASK ? 'muted' : 'token-string'}>
        {value.slice(0, limit)}
        {value.length > limit && <ShowMore onClick={() => setLimit(limit * 8)} />}
      </span>
    </li>
  );
}

function Branch({ node }: { node: FieldNode }) {
  const [isOpen, setOpen] = useState(() => node.name !== 'managedFields' && size(node) <= MAX_OPEN_FIELDS);
  const children = node.children ?? [];
  return (
    <li>
      <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name="chevron" />
        <span class="token-key">{node.name}</span>
        {!isOpen && <span class="muted">({children.length})</span>}
      </button>
      {isOpen && <Fields nodes={children} />}
    </li>
  );
}

function Fields({ nodes }: { nodes: FieldNode[] }) {
  const [limit, setLimit] = useState(PAGE_FIELDS);
  return (
    <ul>
      {nodes.slice(0, limit).map((node) => (node.children ? <Branch node={node} /> : <Leaf node={node} />))}
      {nodes.length > limit && <ShowMore onClick={() => setLimit(limit * 2)} />}
    </ul>
  );
}

function KubernetesObject({ envelope, isMasked }: { envelope: Envelope; isMasked: boolean }) {
  const loaded = useLoad('schema', loadSchema);
  const nodes = useMemo(() => loaded.data && decodeObject(envelope, loaded.data), [envelope, loaded.data]);
  return (
    <Await loaded={loaded}>
      {() =>
        nodes ? (
          <div class="fields">
            <Fields nodes={isMasked ? maskSecret(nodes) : nodes} />
          </div>
        ) : (
          <Notice tone="warn">{t('The object is not valid protobuf.')}</Notice>
        )
      }
    </Await>
  );
}

export const Masked = () => <Empty icon="lock" title={t('Masked')} text={t('Reveal the Secret to see this value.')} />;

function ValueActions({ value }: KeyValue) {
  const text = useMemo(() => toText(value), [value]);
  const copy = () => void navigator.clipboard.writeText(text ?? '').then(() => toast(t('Copied')));
  return (
    <>
      {text !== undefined && isSecureContext && <Button icon="copy" iconOnly kind="quiet" label={t('Copy')} onClick={copy} />}
      <Button
        icon="download"
        iconOnly
        kind="quiet"
        label={t('Download')}
        onClick={() => download('value', new Blob([toArray(value)]))}
      />
    </>
  );
}

export function Value({ kv, params, isRevealed }: { kv: KeyValue; params: Params; isRevealed: boolean }) {
  const { formats, envelope, secret } = useMemo(
    () => ({ formats: formatsOf(kv.value), envelope: readEnvelope(kv.value), secret: isSecret(kv.key, kv.value) }),
    [kv],
  );
  const format = formats.find((each) => each === params.format) ?? formats[0];
  const isMasked = secret && !isRevealed;
  const labels: Record<Format, string> = { kubernetes: 'Kubernetes', json: 'JSON', yaml: 'YAML', text: t('Text'), hex: t('Hex') };
  const content = () => {
    if (envelope && format === 'kubernetes') return <KubernetesObject envelope={envelope} isMasked={isMasked} />;
    if (isMasked) return <Masked />;
    return kv.value ? (
      <Code key={format} value={kv.value} format={format} />
    ) : (
      <Empty icon="file" title={t('The value is empty')} />
    );
  };
  return (
    <section class="card value" aria-label={t('Value')}>
      <header>
        <nav class="segments" aria-label={t('Format')}>
          {formats.map((each) => (
            <a href={link('keys', { ...params, format: each })} aria-current={each === format}>
              {labels[each]}
            </a>
          ))}
        </nav>
        <div class="actions">
          {envelope && [<Badge tone="accent">{envelope.kind}</Badge>, <Badge>{envelope.apiVersion}</Badge>]}
          {isEncrypted(kv.value) && <Badge tone="accent">{t('Encrypted by Kubernetes')}</Badge>}
          {!isMasked && <ValueActions {...kv} />}
        </div>
      </header>
      {content()}
    </section>
  );
}
