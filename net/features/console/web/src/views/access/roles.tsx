// The Roles view.
import { useState } from 'preact/hooks';
import * as auth from '../../api/auth';
import { ALL_KEYS, NO_END, keyRange, prefixRange } from '../../api/ranges';
import { mayManage, session } from '../../api/session';
import { t } from '../../i18n';
import { Button, Card, PageHeader, Table } from '../../ui/controls';
import { Dialog, Field, Select, confirmDanger, openDialog } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { type Params, link, navigate } from '../../ui/router';
import { Await, Empty } from '../../ui/states';
import { unescapeBytes } from '../../values/bytes';
import { AccessBadges, Directory, Name, RangeText, nameLink } from './directory';

function AddRole() {
  const [name, setName] = useState('');
  return (
    <Dialog
      title={t('New role')}
      action={t('Create')}
      onSubmit={(signal) => auth.addRole(name, signal).then(() => navigate(nameLink('roles', name)))}
    >
      <Field label={t('Name')} required value={name} onValue={setName} />
    </Dialog>
  );
}

function GrantPermission({ role }: { role: string }) {
  const [access, setAccess] = useState('read');
  const [scope, setScope] = useState('prefix');
  const [key, setKey] = useState('');
  const [rangeEnd, setRangeEnd] = useState('');
  const grant = (signal: AbortSignal) => {
    const [start, end] = [unescapeBytes(key), unescapeBytes(rangeEnd) || NO_END];
    const range = { prefix: prefixRange(start), key: keyRange(start), range: { start, end } }[scope] ?? ALL_KEYS;
    return auth.grantPermission(role, { ...range, read: access !== 'write', write: access !== 'read' }, signal);
  };
  const accesses: [string, string][] = [
    ['read', t('Read')],
    ['write', t('Write')],
    ['both', t('Read and write')],
  ];
  const scopes: [string, string][] = [
    ['prefix', t('Prefix')],
    ['key', t('Key')],
    ['range', t('Range')],
    ['all', t('All keys')],
  ];
  return (
    <Dialog title={t('Grant a permission')} action={t('Grant')} onSubmit={grant}>
      <div class="field-row">
        <Select label={t('Access')} value={access} onValue={setAccess} options={accesses} />
        <Select label={t('Scope')} value={scope} onValue={setScope} options={scopes} />
      </div>
      {scope !== 'all' && (
        <Field label={scope === 'prefix' ? t('Prefix') : t('Key')} class="key" required value={key} onValue={setKey} />
      )}
      {scope === 'range' && (
        <Field
          label={t('Range end')}
          class="key"
          value={rangeEnd}
          onValue={setRangeEnd}
          hint={t('Exclusive. Leave empty for no end.')}
        />
      )}
    </Dialog>
  );
}

const GrantText = ({ grant }: { grant: auth.Grant }) => (
  <p>
    <RangeText range={grant} /> <AccessBadges {...grant} />
  </p>
);

function Permissions({ role, grants }: { role: string; grants: auth.Grant[] }) {
  const isEditable = mayManage() && role !== 'root';
  const add = <Button icon="plus" label={t('Grant a permission')} onClick={() => openDialog(<GrantPermission role={role} />)} />;
  const revoke = (grant: auth.Grant) =>
    confirmDanger(t('Revoke this permission?'), t('Revoke'), <GrantText grant={grant} />, (signal) =>
      auth.revokePermission(role, grant, signal),
    );
  return (
    <Card title={t('Permissions')} actions={isEditable && add}>
      {grants.length ? (
        <Table headings={[t('Keys'), t('Access'), '']}>
          {grants.map((grant) => (
            <tr>
              <td class="grow">
                <RangeText range={grant} />
              </td>
              <td>
                <AccessBadges {...grant} />
              </td>
              <td class="number">
                {isEditable && <Button icon="trash" iconOnly kind="quiet" label={t('Revoke')} onClick={() => revoke(grant)} />}
              </td>
            </tr>
          ))}
        </Table>
      ) : (
        <Empty icon="lock" title={t('No permissions')} />
      )}
    </Card>
  );
}

function RoleDetail({ role }: { role: string }) {
  const loaded = useLoad(role, () => auth.getRole(role));
  const remove = (signal: AbortSignal) => auth.deleteRole(role, signal).then(() => navigate(link('roles')));
  const subject = [
    <Name name={role} />,
    <p>{t('Its users lose these permissions, which Undo cannot restore:')}</p>,
    loaded.data?.map((grant) => <GrantText grant={grant} />),
  ];
  return (
    <>
      <PageHeader title={<Name name={role} />} subtitle={t('Role')}>
        {mayManage() && (
          <Button
            icon="trash"
            kind="danger"
            label={t('Delete')}
            disabled={!loaded.data && !loaded.error}
            onClick={() => confirmDanger(t('Delete this role?'), t('Delete'), subject, remove)}
          />
        )}
      </PageHeader>
      <Await loaded={loaded}>{(grants) => <Permissions role={role} grants={grants} />}</Await>
    </>
  );
}

export function RolesView({ params }: { params: Params }) {
  const { isAdmin, user } = session.value;
  const list = async () => (isAdmin || user === undefined ? auth.listRoles() : (await auth.getUser(user)).roles);
  return (
    <Directory
      view="roles"
      params={params}
      list={list}
      emptyTitle={t('No roles')}
      createLabel={t('New role')}
      onCreate={() => openDialog(<AddRole />)}
    >
      {(role) => <RoleDetail role={role} />}
    </Directory>
  );
}
