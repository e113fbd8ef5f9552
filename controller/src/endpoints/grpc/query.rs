//! List queries: names, labels, paging, and the changes to stream afterwards.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::Event;
use prost::Message;
use rpc_server::serve::{Call, Rpc};
use stdx::IntoTree as _;
use types::app::{App, Map};
use types::{ApiError, AppId};

use super::{convert, wire};
use crate::endpoints::apps;
use crate::endpoints::events::Follower;
use crate::limits::{GRPC_FILTERS_MAX, GRPC_PAGE_MAX, GRPC_REPLY_BYTES};
use crate::records::state::Controller;

/// The forms of names.
pub(super) const APP: &str = "apps/ID";
pub(super) const RELEASE: &str = "apps/ID/releases/ID";
pub(super) const SCALE: &str = "apps/ID/releases/ID/scales/ID";
pub(super) const DEPLOYMENT: &str = "apps/ID/deployments/ID";

/// The ids in a name that has one of these forms; the first is an app's.
pub(super) fn ids<'a>(field: &str, name: &'a str, forms: &[&str]) -> Result<Vec<&'a str>, ApiError> {
    let shape =
        || name.split('/').enumerate().map(|(at, part)| if at % 2 == 1 && !part.is_empty() { "ID" } else { part });
    if forms.iter().any(|form| form.split('/').eq(shape())) {
        return Ok(name.split('/').skip(1).step_by(2).collect());
    }
    Err(ApiError::invalid(field, &format!("must be like {}", forms.join(" or "))))
}

fn check_count(field: &str, count: usize) -> Result<(), ApiError> {
    let too_many = || ApiError::invalid(field, &format!("has more than {GRPC_FILTERS_MAX} entries"));
    if count > GRPC_FILTERS_MAX { Err(too_many()) } else { Ok(()) }
}

/// Refuse numbers that are no values of the enumeration `E`.
pub(super) fn check_values<E: TryFrom<i32>>(field: &str, values: &[i32]) -> Result<(), ApiError> {
    match values.iter().find(|value| E::try_from(**value).is_err()) {
        Some(value) => Err(ApiError::invalid(field, &format!("has the unknown value {value}"))),
        None => check_count(field, values.len()),
    }
}

pub(super) fn check_labels(filters: &[wire::LabelFilter]) -> Result<(), ApiError> {
    let all = || filters.iter().flat_map(|filter| &filter.expressions);
    check_count("label_filters", filters.len() + all().map(|one| 1 + one.values.len()).sum::<usize>())?;
    all().try_for_each(|one| check_values::<wire::Operator>("label_filters.op", &[one.op]))
}

pub(super) fn has_labels(filters: &[wire::LabelFilter], labels: &Map) -> bool {
    let holds = |one: &wire::Expression| {
        let value = labels.get(&one.key);
        let is_among = value.is_some_and(|value| one.values.contains(value));
        match one.op() {
            wire::Operator::In => is_among,
            wire::Operator::NotIn => !is_among,
            wire::Operator::Exists => value.is_some(),
            wire::Operator::NotExists => value.is_none(),
        }
    };
    filters.is_empty() || filters.iter().any(|filter| filter.expressions.iter().all(holds))
}

/// An object of a list.
pub(super) trait Listed {
    /// The forms of its name and of its parents' names.
    const FORMS: &'static [&'static str];

    /// The ids in its name.
    fn ids(&self) -> Vec<&str>;

    fn created_at(&self) -> Option<&str>;

    /// Whether an update of it can still come.
    fn is_open(&self) -> bool;

    /// Its place in the order of pages, which others that come and go do not move.
    fn position(&self) -> (u64, String) {
        (convert::millis(self.created_at()).unwrap_or(0), self.ids().pop().unwrap_or_default().to_owned())
    }
}

/// The fields common to all list requests.
pub(super) struct ListRequest<'a> {
    pub(super) page_size: i32,
    pub(super) page_token: &'a str,
    pub(super) names: &'a [String],
    pub(super) creates: bool,
    pub(super) updates: bool,
}

/// One list that is being answered.
pub(super) struct Query<'a> {
    /// The last ids of the names that were asked for, by their place in a name.
    names: BTreeMap<usize, BTreeSet<String>>,
    /// The apps in those names that the caller may see.
    named_apps: BTreeSet<AppId>,
    size: usize,
    /// The position at which the page begins.
    from: Option<(u64, String)>,
    asked: ListRequest<'a>,
    follower: Follower<'a>,
    /// Objects that may still change. Events do not say whether they create: that of any other object does.
    open: BTreeSet<String>,
}

impl<'a> Query<'a> {
    /// Validate a request, and return the apps whose objects are listed. Reads after this point miss no change.
    pub(super) fn new<T: Listed>(
        controller: &'a Controller,
        call: &Call,
        asked: ListRequest<'a>,
    ) -> Result<(Query<'a>, Vec<App>), ApiError> {
        check_count("name_filters", asked.names.len())?;
        let wrong = || ApiError::invalid("page_token", "is not the next_page_token of a reply");
        let token = Some(asked.page_token).filter(|text| !text.is_empty());
        let (size_before, from) = token.map(|text| parse_token(text).ok_or_else(wrong)).transpose()?.unzip();
        let size = match usize::try_from(asked.page_size).map_err(|_| ApiError::invalid("page_size", "is negative"))? {
            0 => size_before.unwrap_or(GRPC_PAGE_MAX),
            size => size,
        };
        let follower = Follower::new(controller, call)?;
        let mut apps = apps::list(controller, call)?;
        let (mut names, mut named_apps) = (BTreeMap::<usize, BTreeSet<String>>::new(), BTreeSet::new());
        for name in asked.names {
            let mut ids = ids("name_filters", name, T::FORMS)?;
            let by_name = apps.iter().find(|app| app.name.as_str() == ids[0]);
            if let Some(app) = by_name.or_else(|| apps.iter().find(|app| app.id.as_str() == ids[0])) {
                ids[0] = app.id.as_str();
                named_apps.insert(app.id.clone());
            }
            names.entry(ids.len() - 1).or_default().extend(ids.pop().map(str::to_owned));
        }
        apps.retain(|app| names.is_empty() || named_apps.contains(&app.id));
        let size = size.clamp(1, GRPC_PAGE_MAX);
        Ok((Query { names, named_apps, size, from, asked, follower, open: BTreeSet::new() }, apps))
    }

    /// Whether objects were asked for by their own names, and not only by their app's.
    pub(super) fn names_objects(&self) -> bool {
        self.names.keys().any(|place| *place > 0)
    }

    /// For each form of name that was asked for, whether the object has one of those names.
    fn named(&self, object: &impl Listed) -> impl Iterator<Item = bool> {
        let ids = object.ids();
        self.names.iter().map(move |(place, wanted)| wanted.contains(ids[*place]))
    }

    /// Send the page. `show` gives the message of an object, unless other filters leave it out.
    pub(super) fn page<T: Listed, M: Message>(
        &mut self,
        rpc: &mut Rpc<'_, '_>,
        mut all: Vec<T>,
        show: impl Fn(T) -> Result<Option<M>, ApiError>,
    ) -> Result<(), ApiError> {
        self.open = all.iter().filter(|one| one.is_open()).map(|one| one.position().1).into_set();
        all.retain(|one| self.named(one).all(|is| is) && self.from.as_ref().is_none_or(|from| one.position() <= *from));
        all.sort_by_cached_key(|one| std::cmp::Reverse(one.position()));
        let (mut page, mut count) = (wire::Page::default(), 0);
        for object in all {
            let (at, id) = object.position();
            let Some(message) = show(object)? else { continue };
            if count == self.size {
                page.next_page_token = format!("{}.{at}.{id}", self.size);
                break;
            }
            if page.encoded_len() >= GRPC_REPLY_BYTES {
                rpc.send(&std::mem::take(&mut page).encode_to_vec())?;
            }
            page.objects.push(message.encode_to_vec());
            count += 1;
        }
        rpc.send(&wire::Page { page_complete: true, ..page }.encode_to_vec())
    }

    /// If changes were requested, send the result of `show` for each event until the call ends.
    pub(super) fn follow<M: Message>(
        mut self,
        rpc: &mut Rpc<'_, '_>,
        show: impl Fn(&mut Self, &Event) -> Result<Option<M>, ApiError>,
    ) -> Result<(), ApiError> {
        if !self.asked.creates && !self.asked.updates {
            return Ok(());
        }
        loop {
            rpc.check()?;
            let is_meant = |app: &AppId| self.names.is_empty() || self.named_apps.contains(app);
            let wanted = |event: &Event| event.object_type != "job" && event.app.as_ref().is_some_and(is_meant);
            for event in self.follower.wait(wanted)? {
                let Some(message) = show(&mut self, &event)? else { continue };
                let page = wire::Page { objects: vec![message.encode_to_vec()], ..wire::Page::default() };
                rpc.send(&page.encode_to_vec())?;
            }
        }
    }

    /// Whether a change of it is of interest. Unlike in the page, one name of any form is enough: Flynn's clients rely on both.
    pub(super) fn follows(&self, object: &impl Listed) -> bool {
        self.names.is_empty() || self.named(object).any(|is| is)
    }

    /// Note that an object was created or changed; whether that is to be sent.
    pub(super) fn note(&mut self, object: &impl Listed) -> bool {
        let (_, id) = object.position();
        let is_new = if object.is_open() { self.open.insert(id) } else { !self.open.remove(&id) };
        self.follows(object) && if is_new { self.asked.creates } else { self.asked.updates }
    }

    /// Note that an object was deleted; whether that is to be sent.
    pub(super) fn note_deleted(&mut self, id: &str) -> bool {
        self.open.remove(id);
        self.asked.updates
    }
}

/// The size of pages, and where the next one begins.
fn parse_token(text: &str) -> Option<(usize, (u64, String))> {
    let mut parts = text.splitn(3, '.');
    Some((parts.next()?.parse().ok()?, (parts.next()?.parse().ok()?, parts.next()?.to_owned())))
}
