// The Users view, with what each user may read and write.
import { useState } from 'preact/hooks';
import * as auth from '../../api/auth';
import { clip, combine, contains, keyRange } from '../../api/ranges';
import { mayManage, session } from '../../api/session';
import { t } from '../../i18n';
import { Button, Card, PageHeader, Table } from '../../ui/controls';
import { Dialog, Field, Select, confirmDanger, openDialog, toast } from '../../ui/dialog';
import { Icon } from '../../ui/icon';
import { useLoad } from '../../ui/load';
import { type Params, link, navigate } from '../../ui/router';
import { Await, Empty } from '../../ui/states';
import { unescapeBytes, visible } from '../../values/bytes';
import { AccessBadges, Directory, Name, RangeText, nameLink } from './directory';

type User = Awaited<ReturnType<typeof auth.getUser>>;

function AddUser() {
  const [name, setName] = useState('');
  const [password, setPassword] = useState('');
  const add = (signal: AbortSignal) => auth.addUser(name, password, signal).then(() => navigate(nameLink('users', name)));
  return (
    <Dialog title={t('New user')} action={t('Create')} onSubmit={add}>
      <Field label={t('Name')} required value={name} onValue={setName} />
      <Field
        label={t('Password')}
        type="password"
        autocomplete="new-password"
        value={password}
        onValue={setPassword}
        hint={t('Leave empty for a user who authenticates by client certificate only.')}
      />
    </Dialog>
  );
}

function ChangePassword({ name }: { name: string }) {
  const [password, setPassword] = useState('');
  return (
    <Dialog
      title={t('Change password')}
      action={t('Save')}
      onSubmit={(signal) => auth.changePassword(name, password, signal).then(() => toast(t('Saved')))}
    >
      <Field
        label={t('New password')}
        type="password"
        autocomplete="new-password"
        required
        value={password}
        onValue={setPassword}
      />
    </Dialog>
  );
}

function GrantRole({ name, held }: { name: string; held: string[] }) {
  const loaded = useLoad(name, async () =>
    [...new Set([...(await auth.listRoles()), 'root'])].filter((role) => !held.includes(role)),
  );
  const [role, setRole] = useState('');
  return (
    <Dialog
      title={t('Grant a role')}
      action={t('Grant')}
      disabled={!role}
      onSubmit={(signal) => auth.grantRole(name, role, signal)}
    >
      <Await loaded={loaded}>
        {(roles) => (
          <Select
            label={t('Role')}
            value={role}
            onValue={setRole}
            options={['', ...roles].map((each) => [each, visible(each)])}
          />
        )}
      </Await>
    </Dialog>
  );
}

function Roles({ name, roles }: { name: string; roles: string[] }) {
  const grant = (
    <Button icon="plus" label={t('Grant a role')} onClick={() => openDialog(<GrantRole name={name} held={roles} />)} />
  );
  const revoke = (role: string) =>
    confirmDanger(t('Revoke this role?'), t('Revoke'), <Name name={role} />, (signal) => auth.revokeRole(name, role, signal));
  return (
    <Card title={t('Roles')} actions={mayManage() && grant}>
      <div class="chips">
        {!roles.length && <span class="muted">{t('No roles')}</span>}
        {roles.map((role) => (
          <span class="chip">
            <a class="entry" href={nameLink('roles', role)}>
              <Icon name="shield" />
              <Name name={role} />
            </a>
            {mayManage() && <Button icon="close" iconOnly kind="quiet" label={t('Revoke')} onClick={() => revoke(role)} />}
          </span>
        ))}
      </div>
    </Card>
  );
}

function Access({ permissions }: User) {
  const [probe, setProbe] = useState('');
  const combined = combine(permissions);
  const onProbe = combined.find((range) => contains(range, keyRange(unescapeBytes(probe))));
  const sources = (index: number) => {
    const overlapping = permissions.filter((permission) => clip(combined.slice(index, index + 1), permission).length);
    return [...new Set(overlapping.map(({ role }) => visible(role)))].join(', ');
  };
  return (
    <Card title={t('Effective permissions')}>
      {combined.length ? (
        <Table headings={[t('Keys'), t('Access'), t('Granted by')]}>
          {combined.map((range, index) => (
            <tr>
              <td class="grow">
                <RangeText range={range} />
              </td>
              <td>
                <AccessBadges {...range} />
              </td>
              <td class="key muted">{sources(index)}</td>
            </tr>
          ))}
        </Table>
      ) : (
        <Empty icon="lock" title={t('No permissions')} />
      )}
      <div class="probe">
        <Field label={t('Check a key')} class="key" placeholder="/app/config" value={probe} onValue={setProbe} />
        <output>{probe && <AccessBadges read={onProbe?.read ?? false} write={onProbe?.write ?? false} />}</output>
      </div>
    </Card>
  );
}

function UserDetail({ name }: { name: string }) {
  const loaded = useLoad(name, () => auth.getUser(name));
  const remove = (signal: AbortSignal) => auth.deleteUser(name, signal).then(() => navigate(link('users')));
  return (
    <>
      <PageHeader title={<Name name={name} />} subtitle={t('User')}>
        {mayManage() && (
          <>
            <Button icon="lock" label={t('Change password')} onClick={() => openDialog(<ChangePassword name={name} />)} />
            <Button
              icon="trash"
              kind="danger"
              label={t('Delete')}
              onClick={() => confirmDanger(t('Delete this user?'), t('Delete'), <Name name={name} />, remove)}
            />
          </>
        )}
      </PageHeader>
      <Await loaded={loaded}>{(user) => [<Roles name={name} roles={user.roles} />, <Access {...user} />]}</Await>
    </>
  );
}

export function UsersView({ params }: { params: Params }) {
  const { isAdmin, user } = session.value;
  const list = async () => (isAdmin || user === undefined ? auth.listUsers() : [user]);
  return (
    <Directory
      view="users"
      params={params}
      list={list}
      emptyTitle={t('No users')}
      createLabel={t('New user')}
      onCreate={() => openDialog(<AddUser />)}
    >
      {(name) => <UserDetail key={name} name={name} />}
    </Directory>
  );
}
