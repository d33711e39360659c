//! Looks up the names of operating system users.

/// The name of a user, or the numeric uid if it has none. `chown` accepts both.
#[must_use]
pub fn name(uid: u32) -> String {
    find(uid).unwrap_or_else(|| uid.to_string())
}

/// Reads /etc/passwd directly: the C library would load NSS modules, which minimal container images
/// don't have.
#[cfg(target_os = "linux")]
fn find(uid: u32) -> Option<String> {
    let (uid, users) = (
        uid.to_string(),
        std::fs::read_to_string("/etc/passwd").ok()?,
    );
    let mut users = users.lines().map(|line| line.split(':'));
    users.find_map(|mut fields| {
        let name = fields.next()?;
        (fields.nth(1)? == uid).then(|| name.to_owned())
    })
}

/// Asks the C library, because on macOS /etc/passwd only lists system accounts.
#[cfg(target_os = "macos")]
fn find(uid: u32) -> Option<String> {
    Some(nix::unistd::User::from_uid(uid.into()).ok()??.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_without_a_name_has_its_number() {
        assert_eq!(name(0), "root");
        assert_eq!(name(1_234_567_890), "1234567890");
    }
}
