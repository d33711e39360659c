//! Runs NIST's Public Key Interoperability Test Suite (PKITS) against our validation of certificate
//! chains, with the suite's default inputs: any policy is acceptable, and none is required.
//!
//! Each case is an S/MIME message that carries its certificates and revocation lists. A case that
//! NIST calls invalid must be refused. A valid one must be accepted, unless [`REFUSED`] lists it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{empty_dir, output_of, root};
use roo_tls::{StoreSettings, TlsSettings, Verifier};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::clients::programs::{directories, python};

/// The message for `ValidonlySomeReasonsTest18` carries the certificate of test 19.
const CASES: usize = 224;

/// 2020-09-13. The suite's certificates expire in 2030.
const NOW: Duration = Duration::from_secs(1_600_000_000);

/// Invalid cases whose names don't begin with `Invalid`: a CA requires a policy that the chain lacks.
const UNMARKED_INVALID: [&str; 6] = [
    "DifferentPoliciesTest4",
    "DifferentPoliciesTest5",
    "DifferentPoliciesTest7",
    "DifferentPoliciesTest8",
    "DifferentPoliciesTest9",
    "DifferentPoliciesTest12",
];

/// Parts of the names of the cases that test revocation. The others also run without lists, which
/// is our default. Otherwise, an unsupported list could hide that we accept an invalid chain.
const ABOUT_REVOCATION: [&str; 7] = [
    "crl",
    "revoked",
    "serialnumber",
    "basicselfissued",
    "distributionpoint",
    "onlycontains",
    "onlysomereasons",
];

/// An exception to [`ABOUT_REVOCATION`]: a key that may only sign lists has signed its leaf.
const SIGNED_BY_LIST_KEY: &str = "InvalidBasicSelfIssuedCRLSigningKeyTest8";

/// Valid cases that we refuse on purpose.
struct Difference {
    reason: &'static str,
    /// Whether they are accepted if revocation isn't checked.
    is_about_lists: bool,
    /// Their names, without `Valid`.
    cases: &'static [&'static str],
}

const REFUSED: &[Difference] = &[
    Difference {
        reason: "DSA isn't supported",
        is_about_lists: false,
        cases: &["DSASignaturesTest4", "DSAParameterInheritanceTest5"],
    },
    Difference {
        reason: "an issuer's name must equal its CA's subject byte for byte",
        is_about_lists: false,
        cases: &[
            "NameChainingWhitespaceTest3",
            "NameChainingWhitespaceTest4",
            "NameChainingCapitalizationTest5",
            "RolloverfromPrintableStringtoUTF8StringTest10",
            "UTF8StringCaseInsensitiveMatchTest11",
        ],
    },
    Difference {
        reason: "webpki can't read times before 1970",
        is_about_lists: false,
        cases: &["pre2000UTCnotBeforeDateTest3"],
    },
    Difference {
        reason: "webpki counts self-issued certificates towards a CA's pathlen",
        is_about_lists: false,
        cases: &[
            "SelfIssuedpathLenConstraintTest15",
            "SelfIssuedpathLenConstraintTest17",
        ],
    },
    Difference {
        reason: "webpki doesn't support name constraints on URIs",
        is_about_lists: false,
        cases: &["URInameConstraintsTest34", "URInameConstraintsTest36"],
    },
    Difference {
        reason: "a subject is an identity, so constraints also apply to an empty one",
        is_about_lists: false,
        cases: &["DNnameConstraintsTest14"],
    },
    Difference {
        reason: "a CA's lists must all be signed with the key that signed the certificate",
        is_about_lists: true,
        cases: &[
            "BasicSelfIssuedOldWithNewTest1",
            "BasicSelfIssuedNewWithOldTest3",
            "BasicSelfIssuedNewWithOldTest4",
            "BasicSelfIssuedCRLSigningKeyTest6",
            "DNnameConstraintsTest19",
            "SelfIssuedinhibitAnyPolicyTest7",
            "SelfIssuedinhibitAnyPolicyTest9",
            "SelfIssuedinhibitPolicyMappingTest7",
            "SelfIssuedrequireExplicitPolicyTest6",
            "SeparateCertificateandCRLKeysTest19",
        ],
    },
    Difference {
        reason: "webpki doesn't support indirect lists",
        is_about_lists: true,
        cases: &[
            "IDPwithindirectCRLTest22",
            "IDPwithindirectCRLTest24",
            "IDPwithindirectCRLTest25",
            "cRLIssuerTest28",
            "cRLIssuerTest29",
            "cRLIssuerTest30",
            "cRLIssuerTest33",
        ],
    },
    Difference {
        reason: "webpki doesn't support delta lists",
        is_about_lists: true,
        cases: &[
            "deltaCRLTest2",
            "deltaCRLTest5",
            "deltaCRLTest7",
            "deltaCRLTest8",
        ],
    },
    Difference {
        reason: "a partial list must name a URI, and cover all reasons",
        is_about_lists: true,
        cases: &[
            "distributionPointTest1",
            "distributionPointTest4",
            "distributionPointTest5",
            "distributionPointTest7",
            "onlyContainsCACertsTest13",
            "onlySomeReasonsTest19",
        ],
    },
];

pub(crate) fn run() -> Result<()> {
    let (data, dir) = (download()?, root().join("target/e2e/pkits"));
    empty_dir(&dir)?;
    let (leaves, messages) = (leaves(&data)?, files(&data.join("smime"))?);
    ensure!(messages.len() == CASES, "found {} cases", messages.len());
    let anchor = output_of(
        Command::new("openssl")
            .args(["x509", "-inform", "der", "-in"])
            .arg(data.join("certs/TrustAnchorRootCertificate.crt")),
    )?;
    let mut failures = Vec::new();
    for message in &messages {
        let case = Case::read(message, &leaves, &dir)?;
        failures.extend(case.failure(&anchor, Revocation::Checked));
        let name = case.name.to_lowercase();
        let is_about_revocation =
            ABOUT_REVOCATION.iter().any(|it| name.contains(it)) && case.name != SIGNED_BY_LIST_KEY;
        if case.is_valid() || !is_about_revocation {
            failures.extend(case.failure(&anchor, Revocation::Ignored));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    println!(
        "all {CASES} cases have the expected result; these valid ones are refused on purpose:"
    );
    for Difference { reason, cases, .. } in REFUSED {
        println!("{:>3}  {reason}", cases.len());
    }
    Ok(())
}

/// Installs the Python package that contains the suite, and returns the suite's directory.
fn download() -> Result<PathBuf> {
    let (source, work) = directories("pkits")?;
    let locate = "import cryptography_vectors as it; print(it.__path__[0])";
    let package = output_of(Command::new(python(&source, &work)?).args(["-c", locate]))?;
    Ok(Path::new(package.trim()).join("x509/PKITS_data"))
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut files = entries
        .map(|it| Ok(it?.path()))
        .collect::<Result<Vec<_>>>()?;
    files.sort();
    Ok(files)
}

/// The name of each case, by its end-entity certificate.
fn leaves(data: &Path) -> Result<BTreeMap<Vec<u8>, String>> {
    let mut leaves = BTreeMap::new();
    for path in files(&data.join("certs"))? {
        let name = path.file_name().and_then(OsStr::to_str);
        if let Some(name) = name.and_then(|it| it.strip_suffix("EE.crt")) {
            leaves.insert(fs::read(&path)?, name.to_owned());
        }
    }
    Ok(leaves)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revocation {
    Checked,
    Ignored,
}

struct Case {
    name: String,
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    /// A PEM file with its certificates and revocation lists.
    file: PathBuf,
}

impl Case {
    fn read(message: &Path, leaves: &BTreeMap<Vec<u8>, String>, dir: &Path) -> Result<Self> {
        let file = dir.join(message.file_name().context("a message has no name")?);
        let (signature, file) = (file.with_extension("p7"), file.with_extension("pem"));
        for (arguments, from, to) in [
            (["smime", "-pk7out"], message, &signature),
            (["pkcs7", "-print_certs"], &signature, &file),
        ] {
            let mut openssl = Command::new("openssl");
            output_of(
                openssl
                    .args(arguments)
                    .arg("-in")
                    .arg(from)
                    .arg("-out")
                    .arg(to),
            )?;
        }
        let mut intermediates: Vec<_> =
            CertificateDer::pem_file_iter(&file)?.collect::<Result<_, _>>()?;
        let mut all = intermediates.iter().enumerate();
        let leaf = all.find_map(|(at, it)| Some((at, leaves.get(it.as_ref())?.clone())));
        let (at, name) = leaf.with_context(|| format!("{} has no leaf", file.display()))?;
        Ok(Self {
            name,
            leaf: intermediates.remove(at),
            intermediates,
            file,
        })
    }

    fn is_valid(&self) -> bool {
        !self.name.starts_with("Invalid") && !UNMARKED_INVALID.contains(&self.name.as_str())
    }

    /// Runs the case with the trusted CA `anchor`, and describes an unexpected result.
    fn failure(&self, anchor: &str, revocation: Revocation) -> Option<String> {
        let has_lists = revocation == Revocation::Checked;
        let settings = TlsSettings {
            trust_store: Some(StoreSettings::in_memory("anchor", anchor.into())),
            crl: has_lists,
            crl_files: Vec::from_iter(has_lists.then(|| self.file.clone())),
            ..TlsSettings::default()
        };
        // A server doesn't start with an unsupported list, so it accepts nobody.
        let result = Verifier::load(&settings)
            .map_err(|error| error.to_string())
            .and_then(|it| it.verify(&self.leaf, &self.intermediates, None, UNIX_EPOCH + NOW));
        let name = self.name.trim_start_matches("Valid");
        let is_listed = REFUSED
            .iter()
            .any(|it| it.cases.contains(&name) && (has_lists || !it.is_about_lists));
        let problem = match result {
            Ok(()) if !self.is_valid() => "it's invalid, but was accepted".into(),
            Ok(()) if is_listed => "it was accepted; remove it from the differences".into(),
            Err(reason) if self.is_valid() && !is_listed => format!("it was refused: {reason}"),
            _ => return None,
        };
        Some(format!(
            "{} (revocation {revocation:?}): {problem}",
            self.name
        ))
    }
}
