//! The `auth`, `user` and `role` commands.

use super::{Context, interval, require_no_arguments, single_argument};
use crate::failure::Failure;
use crate::options::{AuthCommand, Format, RoleCommand, UserCommand, ask_password};
use crate::output::{Text, print, role as write_role};
use bytes::Bytes;
use reeve_api::authpb::{Permission, UserAddOptions, permission::Type};
use reeve_api::etcdserverpb::{self as pb, auth_methods};

const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";

pub(super) async fn auth(context: &Context, command: AuthCommand) -> Result<(), Failure> {
    let accepts_none = |args: &[String], name: &str| {
        require_no_arguments(
            args,
            &format!("auth {name} command does not accept any arguments"),
        )
    };
    match command {
        AuthCommand::Enable { args } => {
            accepts_none(&args, "enable")?;
            enable(context).await?;
            print("Authentication Enabled");
        }
        AuthCommand::Disable { args } => {
            accepts_none(&args, "disable")?;
            let (client, _) = context.connect().await?;
            let request = pb::AuthDisableRequest::default();
            client.call(auth_methods::AUTH_DISABLE, &request).await?;
            print("Authentication Disabled");
        }
        AuthCommand::Status { args } => {
            accepts_none(&args, "status")?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthStatusRequest::default();
            let response = client.call(auth_methods::AUTH_STATUS, &request).await?;
            display.show_without_fields::<pb::AuthStatusResponse>(&response)?;
        }
    }
    Ok(())
}

/// Enables authentication, first granting the root role to the `root` user if necessary.
async fn enable(context: &Context) -> Result<(), Failure> {
    let (client, _) = context.connect().await?;
    loop {
        let request = pb::AuthEnableRequest::default();
        match client.call(auth_methods::AUTH_ENABLE, &request).await {
            Err(failure) if failure.text == NO_ROOT_ROLE => {}
            outcome => return outcome.map(|_| ()),
        }
        let name = "root".to_owned();
        let request = pb::AuthRoleAddRequest { name };
        client.call(auth_methods::ROLE_ADD, &request).await?;
        let request = pb::AuthUserGrantRoleRequest {
            user: "root".to_owned(),
            role: "root".to_owned(),
        };
        client.call(auth_methods::USER_GRANT_ROLE, &request).await?;
    }
}

pub(super) async fn user(context: &Context, command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Add {
            interactive,
            new_user_password,
            no_password,
            args,
        } => add_user(context, interactive, new_user_password, no_password, &args).await,
        UserCommand::Delete { args } => {
            let name = single_argument(
                &args,
                "user delete command requires user name as its argument",
            )?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthUserDeleteRequest {
                name: name.to_owned(),
            };
            let response = client.call(auth_methods::USER_DELETE, &request).await?;
            let done = format!("User {name} deleted");
            display.show_message::<pb::AuthUserDeleteResponse>(&response, &done)
        }
        UserCommand::Get { detail, args } => get_user(context, detail, &args).await,
        UserCommand::List { args } => {
            require_no_arguments(&args, "user list command requires no arguments")?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthUserListRequest {};
            let response = client.call(auth_methods::USER_LIST, &request).await?;
            display.show_without_fields::<pb::AuthUserListResponse>(&response)
        }
        UserCommand::Passwd { interactive, args } => {
            let name = single_argument(
                &args,
                "user passwd command requires user name as its argument",
            )?;
            let request = pb::AuthUserChangePasswordRequest {
                name: name.to_owned(),
                password: read_password(name, interactive)?,
                ..Default::default()
            };
            let (client, display) = context.connect().await?;
            let response = client
                .call(auth_methods::USER_CHANGE_PASSWORD, &request)
                .await?;
            display
                .show_message::<pb::AuthUserChangePasswordResponse>(&response, "Password updated")
        }
        UserCommand::GrantRole { args } => {
            let text = "user grant command requires user name and role name as its argument";
            let [user, role] = two_arguments(&args, text)?;
            let (client, display) = context.connect().await?;
            let done = format!("Role {role} is granted to user {user}");
            let request = pb::AuthUserGrantRoleRequest { user, role };
            let response = client.call(auth_methods::USER_GRANT_ROLE, &request).await?;
            display.show_message::<pb::AuthUserGrantRoleResponse>(&response, &done)
        }
        UserCommand::RevokeRole { args } => {
            let text = "user revoke-role requires user name and role name as its argument";
            let [name, role] = two_arguments(&args, text)?;
            let (client, display) = context.connect().await?;
            let done = format!("Role {role} is revoked from user {name}");
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            let response = client
                .call(auth_methods::USER_REVOKE_ROLE, &request)
                .await?;
            display.show_message::<pb::AuthUserRevokeRoleResponse>(&response, &done)
        }
    }
}

fn two_arguments(args: &[String], message: &str) -> Result<[String; 2], Failure> {
    let args = <[String; 2]>::try_from(args.to_vec());
    args.map_err(|_| Failure::arguments(message))
}

fn read_password(name: &str, interactive: bool) -> Result<String, Failure> {
    if !interactive {
        return read_password_from_stdin();
    }
    let first = ask_password(&format!("Password of {name}: "))?;
    if first.is_empty() {
        return Err(Failure::arguments("empty password"));
    }
    let prompt = format!("Type password of {name} again for confirmation: ");
    if ask_password(&prompt)? == first {
        Ok(first)
    } else {
        Err(Failure::arguments("given passwords are different"))
    }
}

/// Reads a password as the first word of a line on stdin.
fn read_password_from_stdin() -> Result<String, Failure> {
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(|error| Failure::arguments(error.to_string()))?;
    Ok(line
        .split_whitespace()
        .next()
        .unwrap_or_default()
        .to_owned())
}

async fn add_user(
    context: &Context,
    interactive: bool,
    given: String,
    no_password: bool,
    args: &[String],
) -> Result<(), Failure> {
    let word = single_argument(args, "user add command requires user name as its argument")?;
    let (name, password) = match word.split_once(':') {
        _ if no_password => (word, String::new()),
        _ if !given.is_empty() => (word, given),
        Some(("", _)) => return Err(Failure::arguments("empty user name is not allowed")),
        Some((name, password)) => (name, password.to_owned()),
        None => (word, read_password(word, interactive)?),
    };
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    let (client, display) = context.connect().await?;
    let response = client.call(auth_methods::USER_ADD, &request).await?;
    display.show_message::<pb::AuthUserAddResponse>(&response, &format!("User {name} created"))
}

async fn get_user(context: &Context, detail: bool, args: &[String]) -> Result<(), Failure> {
    let name = single_argument(args, "user get command requires user name as its argument")?;
    let (client, display) = context.connect().await?;
    let request = pb::AuthUserGetRequest {
        name: name.to_owned(),
    };
    let response = client.call(auth_methods::USER_GET, &request).await?;
    let roles = response.read::<pb::AuthUserGetResponse>()?.roles;
    if !detail {
        let roles: Vec<String> = roles.iter().map(|role| format!(" {role}")).collect();
        let done = format!("User: {name}\nRoles:{}", roles.concat());
        return display.show_message_without_fields(&response, &done);
    }
    print(format!("User: {name}"));
    for role in roles {
        print("");
        show_role(&client, &display, role).await?;
    }
    Ok(())
}

async fn show_role(
    client: &crate::client::Client,
    display: &crate::output::Display,
    role: String,
) -> Result<(), Failure> {
    let request = pb::AuthRoleGetRequest { role };
    let response = client.call(auth_methods::ROLE_GET, &request).await?;
    let found: pb::AuthRoleGetResponse = response.read()?;
    if display.format == Format::Simple {
        let mut text = Text::default();
        write_role(&request.role, &found, &mut text);
        text.print();
        return Ok(());
    }
    display.show_message::<pb::AuthRoleGetResponse>(&response, "")
}

pub(super) async fn role(context: &Context, command: RoleCommand) -> Result<(), Failure> {
    match command {
        RoleCommand::Add { readwrite, args } => {
            let name =
                single_argument(&args, "role add command requires role name as its argument")?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthRoleAddRequest {
                name: name.to_owned(),
            };
            let response = client.call(auth_methods::ROLE_ADD, &request).await?;
            for prefix in readwrite {
                let request = grant_request(name, Type::Readwrite, interval(prefix, true, false));
                client
                    .call(auth_methods::ROLE_GRANT_PERMISSION, &request)
                    .await?;
            }
            display
                .show_message::<pb::AuthRoleAddResponse>(&response, &format!("Role {name} created"))
        }
        RoleCommand::Delete { args } => {
            let role = single_argument(
                &args,
                "role delete command requires role name as its argument",
            )?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthRoleDeleteRequest {
                role: role.to_owned(),
            };
            let response = client.call(auth_methods::ROLE_DELETE, &request).await?;
            let done = format!("Role {role} deleted");
            display.show_message::<pb::AuthRoleDeleteResponse>(&response, &done)
        }
        RoleCommand::Get { args } => {
            let name =
                single_argument(&args, "role get command requires role name as its argument")?;
            let (client, display) = context.connect().await?;
            show_role(&client, &display, name.to_owned()).await
        }
        RoleCommand::List { args } => {
            require_no_arguments(&args, "role list command requires no arguments")?;
            let (client, display) = context.connect().await?;
            let request = pb::AuthRoleListRequest {};
            let response = client.call(auth_methods::ROLE_LIST, &request).await?;
            display.show::<pb::AuthRoleListResponse>(&response)
        }
        RoleCommand::GrantPermission {
            prefix,
            from_key,
            args,
        } => grant(context, &args, prefix, from_key).await,
        RoleCommand::RevokePermission {
            prefix,
            from_key,
            args,
        } => revoke(context, &args, prefix, from_key).await,
    }
}

fn grant_request(
    role: &str,
    access: Type,
    (key, range_end): (Bytes, Bytes),
) -> pb::AuthRoleGrantPermissionRequest {
    pb::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(Permission {
            perm_type: access as i32,
            key,
            range_end,
        }),
    }
}

async fn grant(
    context: &Context,
    args: &[String],
    prefix: bool,
    from_key: bool,
) -> Result<(), Failure> {
    let [name, kind, range @ ..] = args else {
        return Err(Failure::arguments(GRANT_USAGE));
    };
    if range.is_empty() {
        return Err(Failure::arguments(GRANT_USAGE));
    }
    let permission = Type::from_str_name(&kind.to_uppercase());
    let permission =
        permission.ok_or_else(|| Failure::arguments(format!("invalid permission type: {kind}")))?;
    let request = grant_request(name, permission, permission_range(range, prefix, from_key)?);
    let (client, display) = context.connect().await?;
    let response = client
        .call(auth_methods::ROLE_GRANT_PERMISSION, &request)
        .await?;
    let done = format!("Role {name} updated");
    display.show_message::<pb::AuthRoleGrantPermissionResponse>(&response, &done)
}

const GRANT_USAGE: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";

async fn revoke(
    context: &Context,
    args: &[String],
    prefix: bool,
    from_key: bool,
) -> Result<(), Failure> {
    let text = "role revoke-permission command requires role name and key [endkey] as its argument";
    let [role, range @ ..] = args else {
        return Err(Failure::arguments(text));
    };
    let shown = range.first().ok_or_else(|| Failure::arguments(text))?;
    let (key, range_end) = permission_range(range, prefix, from_key)?;
    let end = String::from_utf8_lossy(&range_end).into_owned();
    let request = pb::AuthRoleRevokePermissionRequest {
        role: role.clone(),
        key,
        range_end,
    };
    let (client, display) = context.connect().await?;
    let response = client
        .call(auth_methods::ROLE_REVOKE_PERMISSION, &request)
        .await?;
    let done = match end.as_str() {
        "" => format!("Permission of key {shown} is revoked from role {role}"),
        "\0" => format!("Permission of range [{shown}, <open ended> is revoked from role {role}"),
        end => format!("Permission of range [{shown}, {end}) is revoked from role {role}"),
    };
    display.show_message::<pb::AuthRoleRevokePermissionResponse>(&response, &done)
}

/// The key range of a permission.
fn permission_range(
    args: &[String],
    prefix: bool,
    from_key: bool,
) -> Result<(Bytes, Bytes), Failure> {
    if prefix && from_key {
        let text = "--from-key and --prefix flags are mutually exclusive";
        return Err(Failure::arguments(text));
    }
    let key = args.first().map_or("", String::as_str);
    let (first, mut range_end) = interval(key, prefix, from_key);
    if key.is_empty() {
        return Ok((Bytes::from_static(&[0]), range_end));
    }
    if let Some(end) = args.get(1) {
        if let Some(flag) = [(prefix, "--prefix"), (from_key, "--from-key")]
            .iter()
            .find(|flag| flag.0)
        {
            let text = format!("unexpected endkey argument with {} flag", flag.1);
            return Err(Failure::arguments(text));
        }
        range_end = end.clone().into();
    }
    Ok((first, range_end))
}
