//! The ASN.1 types of Kerberos 5 (RFC 4120). Names follow the RFC, in Rust's naming style; `kind`
//! stands for its `*-type` fields.

use std::time::Duration;

use der::asn1::{Any, BitStringRef, GeneralizedTime, OctetString};
use der::{
    DecodeValue, Encode, EncodeValue, FixedTag, Header, Length, Reader, Sequence, Tag, TagNumber,
    Writer,
};

use crate::Timestamp;

/// Converts a timestamp to a KerberosTime, which has whole seconds.
pub(crate) fn seconds(time: Timestamp) -> der::Result<GeneralizedTime> {
    GeneralizedTime::from_unix_duration(Duration::from_secs(time.as_secs()))
}

/// A GeneralString, which is UTF-8 in practice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KerberosString(pub(crate) String);

impl FixedTag for KerberosString {
    const TAG: Tag = Tag::GeneralString;
}

impl<'a> DecodeValue<'a> for KerberosString {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        let bytes = reader.read_vec(header.length())?;
        Ok(Self(String::from_utf8(bytes)?))
    }
}

impl EncodeValue for KerberosString {
    fn value_len(&self) -> der::Result<Length> {
        Length::try_from(self.0.len())
    }

    fn encode_value(&self, writer: &mut impl Writer) -> der::Result<()> {
        writer.write(self.0.as_bytes())
    }
}

/// An integer of 32 bits. Some implementations encode large ones as if they were negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UInt32(pub(crate) u32);

impl FixedTag for UInt32 {
    const TAG: Tag = Tag::Integer;
}

impl<'a> DecodeValue<'a> for UInt32 {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        let number = i64::decode_value(reader, header)?;
        let signed = i32::try_from(number).map(i32::cast_unsigned);
        Ok(Self(signed.or_else(|_| u32::try_from(number))?))
    }
}

impl EncodeValue for UInt32 {
    fn value_len(&self) -> der::Result<Length> {
        self.0.value_len()
    }

    fn encode_value(&self, writer: &mut impl Writer) -> der::Result<()> {
        self.0.encode_value(writer)
    }
}

/// 32 flags. The first one is the highest bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flags(pub(crate) u32);

impl Flags {
    /// In a ticket: it isn't valid yet.
    pub(crate) const INVALID: Self = Self::bit(7);
    /// In an AP-REQ: the ticket is encrypted with another ticket's session key.
    pub(crate) const USE_SESSION_KEY: Self = Self::bit(1);
    /// In an AP-REQ: the client expects an AP-REP.
    pub(crate) const MUTUAL_REQUIRED: Self = Self::bit(2);
    /// In a request to a KDC: the answer may be a referral to another realm.
    pub(crate) const CANONICALIZE: Self = Self::bit(15);

    const fn bit(at: u32) -> Self {
        Self(1 << (31 - at))
    }

    pub(crate) const fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }
}

impl FixedTag for Flags {
    const TAG: Tag = Tag::BitString;
}

impl<'a> DecodeValue<'a> for Flags {
    type Error = der::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, header: Header) -> der::Result<Self> {
        let bits = BitStringRef::decode_value(reader, header)?;
        let mut bytes = bits.raw_bytes().iter().copied();
        let bytes = std::array::from_fn(|_| bytes.next().unwrap_or_default());
        Ok(Self(u32::from_be_bytes(bytes)))
    }
}

impl EncodeValue for Flags {
    fn value_len(&self) -> der::Result<Length> {
        Ok(Length::new(5))
    }

    fn encode_value(&self, writer: &mut impl Writer) -> der::Result<()> {
        BitStringRef::from_bytes(&self.0.to_be_bytes())?.encode_value(writer)
    }
}

/// A value with the tag `[APPLICATION N]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Application<const N: u32, T> {
    pub(crate) body: T,
}

impl<const N: u32, T> FixedTag for Application<N, T> {
    const TAG: Tag = Tag::Application {
        constructed: true,
        number: TagNumber(N),
    };
}

impl<'a, const N: u32, T: der::Decode<'a>> DecodeValue<'a> for Application<N, T> {
    type Error = T::Error;

    fn decode_value<R: Reader<'a>>(reader: &mut R, _: Header) -> Result<Self, T::Error> {
        Ok(Self {
            body: T::decode(reader)?,
        })
    }
}

impl<const N: u32, T: Encode> EncodeValue for Application<N, T> {
    fn value_len(&self) -> der::Result<Length> {
        self.body.encoded_len()
    }

    fn encode_value(&self, writer: &mut impl Writer) -> der::Result<()> {
        self.body.encode(writer)
    }
}

pub(crate) type Ticket = Application<1, TicketBody>;
pub(crate) type Authenticator = Application<2, AuthenticatorBody>;
pub(crate) type EncTicketPart = Application<3, EncTicketBody>;
pub(crate) type AsReq = Application<10, KdcReqBody>;
pub(crate) type AsRep = Application<11, KdcRepBody>;
pub(crate) type TgsReq = Application<12, KdcReqBody>;
pub(crate) type TgsRep = Application<13, KdcRepBody>;
pub(crate) type ApReq = Application<14, ApReqBody>;
pub(crate) type ApRep = Application<15, ApRepBody>;
/// The encrypted part of an AS-REP. Some KDCs send it with the tag of [`EncTgsRepPart`] instead.
pub(crate) type EncAsRepPart = Application<25, EncKdcRepBody>;
pub(crate) type EncTgsRepPart = Application<26, EncKdcRepBody>;
pub(crate) type EncApRepPart = Application<27, EncApRepBody>;
pub(crate) type KrbError = Application<30, KrbErrorBody>;

/// Declares each SEQUENCE: the tags, the names and the types of its fields.
macro_rules! sequences {
    ($(
        $(#[$about:meta])*
        $name:ident {
            $($(#[$doc:meta])* $tag:literal $(($optional:ident))? $field:ident: $kind:ty,)*
        }
    )*) => {$(
        $(#[$about])*
        #[derive(Sequence)]
        pub(crate) struct $name {
            $(
                $(#[$doc])*
                #[asn1(context_specific = $tag $(, $optional = "true")?)]
                pub(crate) $field: $kind,
            )*
        }
    )*};
}

sequences! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    PrincipalName {
        "0" kind: i32,
        "1" components: Vec<KerberosString>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    EncryptedData {
        "0" etype: i32,
        "1" (optional) kvno: Option<UInt32>,
        "2" cipher: OctetString,
    }

    /// A type number with bytes: the common layout of EncryptionKey and Checksum.
    #[derive(Clone, PartialEq, Eq)]
    TypedBytes {
        "0" kind: i32,
        "1" value: OctetString,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    TicketBody {
        "0" version: i32,
        "1" realm: KerberosString,
        "2" sname: PrincipalName,
        "3" enc_part: EncryptedData,
    }

    #[derive(Clone, PartialEq, Eq)]
    EncTicketBody {
        "0" flags: Flags,
        "1" key: TypedBytes,
        "2" crealm: KerberosString,
        "3" cname: PrincipalName,
        "4" transited: Any,
        "5" authtime: GeneralizedTime,
        "6" (optional) starttime: Option<GeneralizedTime>,
        "7" endtime: GeneralizedTime,
        "8" (optional) renew_till: Option<GeneralizedTime>,
        "9" (optional) caddr: Option<Any>,
        "10" (optional) authorization_data: Option<Any>,
    }

    #[derive(Clone, PartialEq, Eq)]
    AuthenticatorBody {
        "0" version: i32,
        "1" crealm: KerberosString,
        "2" cname: PrincipalName,
        "3" (optional) cksum: Option<TypedBytes>,
        "4" cusec: i32,
        "5" ctime: GeneralizedTime,
        "6" (optional) subkey: Option<TypedBytes>,
        "7" (optional) seq_number: Option<UInt32>,
        "8" (optional) authorization_data: Option<Any>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    ApReqBody {
        "0" version: i32,
        "1" kind: i32,
        "2" options: Flags,
        /// A [`Ticket`]. Clients send it exactly as they got it.
        "3" ticket: Any,
        "4" authenticator: EncryptedData,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    ApRepBody {
        "0" version: i32,
        "1" kind: i32,
        "2" enc_part: EncryptedData,
    }

    #[derive(Clone, PartialEq, Eq)]
    EncApRepBody {
        "0" ctime: GeneralizedTime,
        "1" cusec: i32,
        "2" (optional) subkey: Option<TypedBytes>,
        "3" (optional) seq_number: Option<UInt32>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    KrbErrorBody {
        "0" version: i32,
        "1" kind: i32,
        "2" (optional) ctime: Option<GeneralizedTime>,
        "3" (optional) cusec: Option<i32>,
        "4" stime: GeneralizedTime,
        "5" susec: i32,
        "6" code: i32,
        "7" (optional) crealm: Option<KerberosString>,
        "8" (optional) cname: Option<PrincipalName>,
        "9" realm: KerberosString,
        "10" sname: PrincipalName,
        "11" (optional) text: Option<KerberosString>,
        "12" (optional) data: Option<OctetString>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    PaData {
        "1" kind: i32,
        "2" value: OctetString,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    KdcReqBody {
        "1" version: i32,
        "2" kind: i32,
        "3" (optional) padata: Option<Vec<PaData>>,
        "4" body: KdcReqDetails,
    }

    /// KDC-REQ-BODY.
    #[derive(Clone, Debug, PartialEq, Eq)]
    KdcReqDetails {
        "0" options: Flags,
        "1" (optional) cname: Option<PrincipalName>,
        "2" realm: KerberosString,
        "3" (optional) sname: Option<PrincipalName>,
        "5" till: GeneralizedTime,
        "7" nonce: UInt32,
        "8" etypes: Vec<i32>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    KdcRepBody {
        "0" version: i32,
        "1" kind: i32,
        "2" (optional) padata: Option<Any>,
        "3" crealm: KerberosString,
        "4" cname: PrincipalName,
        "5" ticket: Any,
        "6" enc_part: EncryptedData,
    }

    #[derive(Clone, PartialEq, Eq)]
    EncKdcRepBody {
        "0" key: TypedBytes,
        "1" last_req: Any,
        "2" nonce: UInt32,
        "3" (optional) key_expiration: Option<GeneralizedTime>,
        "4" flags: Flags,
        "5" authtime: GeneralizedTime,
        "6" (optional) starttime: Option<GeneralizedTime>,
        "7" endtime: GeneralizedTime,
        "8" (optional) renew_till: Option<GeneralizedTime>,
        "9" srealm: KerberosString,
        "10" sname: PrincipalName,
        "11" (optional) caddr: Option<Any>,
        "12" (optional) encrypted_pa_data: Option<Any>,
    }

    /// The encrypted part of PA-ENC-TIMESTAMP.
    #[derive(Clone, Debug, PartialEq, Eq)]
    PaEncTimestamp {
        "0" time: GeneralizedTime,
        "1" (optional) microseconds: Option<i32>,
    }
}
