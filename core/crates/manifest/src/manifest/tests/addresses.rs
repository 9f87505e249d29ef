//! No value moves a call to another path or subject.

use super::{App, Gas, app_with_effect, json, request_of};

/// An application with the effect `e`, which calls a URL in which `ID` stands for the value.
fn app_with(url: &str) -> App {
    let url = url.replace("ID", "command.payload.order");
    app_with_effect(&format!("http: {{ method: DELETE, url: \"= {url}\" }}"))
}

/// The request or the error for a URL, in which `ID` stands for the value.
fn http(url: &str, id: &str) -> String {
    let url = url.replace("ID", "command.payload.order");
    request_of(&format!("http: {{ method: DELETE, url: \"= {url}\" }}"), id)
}

fn nats(subject: &str, id: &str) -> String {
    let subject = subject.replace("ID", "command.payload.order");
    request_of(&format!("nats: {{ subject: \"= {subject}\" }}"), id)
}

fn assert_refused(result: &str) {
    assert!(result.contains("would go to another address"), "{result}");
}

#[test]
fn an_encoded_id_stays_in_its_segment_however_the_url_is_built() {
    for url in [
        "'http://h/orders/' + urlEncode(ID)",
        "'http://h/orders/' + ID.urlEncode() + '/cancel?now=1'",
        "'http://h/orders/%s'.format([urlEncode(ID)])",
        "'http://h/{kind}/{id}'.replace('{kind}', 'orders').replace('{id}', urlEncode(ID))",
        "['http://h', 'orders', urlEncode(ID)].join('/')",
        "'http://h/orders/' + [ID].map(s, urlEncode(s)).join('/')",
        "'http://h' + (ID == 'all' ? '/all' : '/orders/' + urlEncode(ID))",
    ] {
        for id in ["", ".", ".."] {
            assert_refused(&http(url, id));
        }
        assert!(http(url, "a/b.c").contains("http://h/orders/a%2Fb.c"), "{url}");
    }
}

#[test]
fn a_value_that_is_not_encoded_cannot_leave_its_segment() {
    for id in ["a/b", "/b", "a\\b", "a?", "a#", " ", "\t", "%2e%2E", ".%2e", "..;a"] {
        assert_refused(&http("'http://h/orders/' + ID + '/cancel'", id));
        assert_refused(&http("'http://h/orders/{id}/cancel'.replace('{id}', ID)", id));
    }
    for path in ["/a?", "/a#", "?a", "/.."] {
        assert_refused(&http("'http://h/v1' + ID + '/cancel'", path));
    }
    for host in ["h/other", "h?", "h#"] {
        assert_refused(&http("'http://' + ID + '/orders'", host));
    }
}

#[test]
fn no_computed_url_has_a_dot_segment() {
    for path in ["a/..", "a/../b", "a\\..\\b", "a/%2E./b", "a/.\t./b", "a/.. ", "./a", "a/..?b"] {
        assert_refused(&http("ID", &format!("http://h/{path}")));
    }
}

#[test]
fn a_value_may_be_a_whole_url_its_base_its_rest_or_a_part_of_its_query() {
    for (url, value, expected) in [
        ("ID", "http://h/a//b/?c=/../", "http://h/a//b/?c=/../"),
        ("ID + '/orders/'", "http://h/v1", "http://h/v1/orders/"),
        ("'http://h/v1' + ID", "/a/b", "http://h/v1/a/b"),
        ("'http://h/v1' + ID + '/cancel'", "/a/b", "http://h/v1/a/b/cancel"),
        ("'http://h' + ID + '/cancel'", "/a/b", "http://h/a/b/cancel"),
        ("'http://h/' + command.tenant_id + ID", "?a=b", "http://h/acme?a=b"),
        ("'http://h/orders' + ID + '&c=d'", "?a=b", "http://h/orders?a=b&c=d"),
        ("'http://h/' + ID.split('/').map(s, urlEncode(s)).join('/')", "a/b?", "http://h/a/b%3F"),
        ("'http://h/orders?id=' + ID", "", "http://h/orders?id="),
        ("'http://h/?' + ID", "a=1&b=2", "http://h/?a=1&b=2"),
        ("'http://h/?a=1' + ID", "&b=2&c=3", "http://h/?a=1&b=2&c=3"),
        ("'http://h/?a=' + ID.split(',').join('&a=')", "1,2", "http://h/?a=1&a=2"),
        ("'http://h/' + ID", "a/b?c", "http://h/a/b?c"),
        ("string('http://h/' + ID + '/c')", "a/b", "http://h/a/b/c"),
    ] {
        let request = http(url, value);
        assert!(request.contains(&format!("url: \"{expected}\"")), "{request}");
    }
}

#[test]
fn a_value_stays_in_its_token_of_a_subject() {
    for id in ["", "a.b", ".", "*", ">", "a b"] {
        assert_refused(&nats("'orders.' + ID + '.cancel'", id));
    }
    for subject in ["ID", "'' + ID", "ID + ''", "string('' + ID + '')"] {
        assert!(nats(subject, "orders.a").contains("subject: \"orders.a\""), "{subject}");
    }
}

#[test]
fn a_url_is_evaluated_once() {
    let app = app_with("'http://h/' + string(size(ID.map(n, n)))");
    let effect = app.effects.values().find(|effect| effect.name.as_str() == "e").expect("the effect");
    let command = json!({ "payload": { "order": vec![0; 100] } });
    let mut whole = Gas::new(100_000);
    effect.request(&command, &mut whole).expect("a request");

    let mut once = Gas::new(100_000);
    let list = app_with("string(size(ID.map(n, n)))");
    let only_list = list.effects.values().find(|effect| effect.name.as_str() == "e").expect("the effect");
    only_list.address(&command, &mut once).expect("a text");
    assert!(whole.used() < once.used() + 100, "{whole:?}, {once:?}");

    // The later steps do not read the payload.
    let address = effect.address(&command, &mut whole).expect("an address");
    let upstream = effect.computed_upstream(Some(&address), &json!({}), &mut whole);
    assert_eq!(upstream, Ok(Some("h:80".to_owned())));
    let request = effect.request_to(address, &json!({}), &mut whole).expect("a request");
    assert_eq!(request.target(), "http://h/100");
}

#[test]
fn only_texts_are_joined_to_a_url() {
    for value in ["size(ID)", "timestamp('2030-01-01T00:00:00Z')", "(ID ? 'a' : 'b')"] {
        let result = http(&format!("'http://h/' + {value}"), "a");
        assert!(!result.contains("HttpRequest"), "{result}");
    }
    assert!(http("'http://h/%d'.format([size(ID)])", "a").contains("http://h/1"));
}

#[test]
fn a_value_next_to_a_host_cannot_begin_another_one() {
    for value in ["@other", "@other/a", ":81/a", ".other/a", "\\a", "#"] {
        assert_refused(&http("'http://h' + ID", value));
    }
    assert_refused(&http("'http://h' + ID + '/orders'", "@other"));
    for value in ["other/", "other?", "other#", "other\\", "a@b"] {
        assert_refused(&http("'http://' + ID + '.example.com'", value));
    }

    for (url, value, expected) in [
        ("'http://' + ID + '.example.com/a'", "eu", "http://eu.example.com/a"),
        ("'http://h:' + ID + '/a'", "81", "http://h:81/a"),
        ("'http://h' + ID", "/a@b", "http://h/a@b"),
        ("'http://[::1]' + ID + '.json'", "/a", "http://[::1]/a.json"),
        ("'http://' + ID", "h/a", "http://h/a"),
    ] {
        let request = http(url, value);
        assert!(request.contains(&format!("url: \"{expected}\"")), "{request}");
    }
}

#[test]
fn a_value_at_the_end_of_a_url_is_not_cut_off_or_changed() {
    for id in ["a#b", "#", "a\\b", "?a", "/a", "", ".", "%2e%2e", "a/%2e%2e"] {
        assert_refused(&http("'http://h/orders/' + ID", id));
    }
    assert_refused(&http("'http://h/v1' + ID", "/a#b"));
    assert_refused(&http("'http://h?id=' + ID + '&force=0'", "a#"));
    for (query, id) in [("id=", "a&force=1"), ("a=1&id=", "&force=1"), ("id=o-", "1&force=1")] {
        assert_refused(&http(&format!("'http://h/x?{query}' + ID"), id));
    }

    for (id, encoded) in [("%2e%2e", "%252e%252e"), ("a\\b?c#d@e", "a%5Cb%3Fc%23d%40e")] {
        let request = http("'http://h/orders/' + urlEncode(ID)", id);
        assert!(request.contains(&format!("url: \"http://h/orders/{encoded}\"")), "{request}");
    }
}

/// The number of warnings that stop a deployment.
fn findings_in(app: &App) -> usize {
    app.warnings.iter().filter(|warning| warning.finding.is_some()).count()
}

#[test]
fn a_field_in_a_url_without_url_encode_is_a_finding() {
    for (url, findings) in [
        ("'http://h/orders/' + ID", 1),
        ("'http://h/orders/o-' + ID + '/cancel'", 1),
        ("ID + '/orders?id=' + ID", 1),
        ("'http://h/orders/{id}'.replace('{id}', ID)", 1),
        ("'http://h/orders/%s'.format([ID])", 1),
        ("'http://h/orders/' + (ID == '' ? 'all' : ID)", 1),
        ("ID != '' ? 'http://h/orders/' + ID : 'http://h/orders'", 1),
        ("['http://h', 'orders', ID].join('/')", 1),
        ("'http://h/orders/' + ID.replace('/', '%2F')", 1),
        ("'http://h/orders/' + urlEncode(ID) + ID", 1),
        ("'http://h/orders/o' + ID", 1),
        ("command.payload.base + ID", 1),
        ("'http://h' + command.payload.path + ID", 1),
        ("ID == '' ? ID : 'http://h/orders/' + ID", 1),
        ("'http://h/orders/' + ID.trim().lowerAscii()", 1),
        ("('http://h/orders/' + ID).lowerAscii()", 1),
        ("'http://h/orders/' + command.payload.?id.orValue('all')", 1),
        ("'http://h/orders/' + command.payload['id']", 1),
        ("'http://h/orders/' + command['payload'].ids[0]", 1),
        ("'http://h/orders/' + ID.join('/')", 1),
        ("cel.bind(id, ID, 'http://h/orders/' + id)", 1),
        ("cel.bind(id, ID, 'http://h/orders/' + urlEncode(id))", 0),
        ("'http://h/orders/' + ID.map(id, urlEncode(id)).join('/')", 0),
        ("'http://h/orders/%d'.format([ID])", 0),
        ("'http://h/' + {'a': 'orders'}[ID]", 0),
        ("'http://h/files/' + string(ID)", 0),
        ("'http://h/' + command.tenant_id", 0),
        ("'http://h' + ID", 0),
        ("'http://' + ID + '/hook'", 0),
        ("ID + '/hook'", 0),
        ("ID", 0),
    ] {
        assert_eq!(findings_in(&app_with(url)), findings, "{url}");
    }
}

#[test]
fn a_field_in_a_subject_with_its_dots_is_a_finding() {
    for (subject, findings) in [
        ("'orders.' + ID", 1),
        ("ID + '.cancel'", 1),
        ("'orders.' + urlEncode(ID)", 1),
        ("'orders.{id}'.replace('{id}', ID.lowerAscii())", 1),
        ("'orders.' + ID.replace('.', '_')", 0),
        ("'orders.' + string(ID)", 0),
        ("'orders.' + command.tenant_id", 0),
        ("'' + ID", 0),
    ] {
        let subject = subject.replace("ID", "command.payload.order");
        let app = app_with_effect(&format!("nats: {{ subject: \"= {subject}\" }}"));
        assert_eq!(findings_in(&app), findings, "{subject}");
    }
}

#[test]
fn the_remedy_for_a_subject_keeps_every_id_in_one_token() {
    let subject = "'orders.' + urlEncode(ID).replace('.', '%2E')";
    for (id, token) in [("o-1", "o-1"), ("a.b", "a%2Eb"), ("a%2Eb", "a%252Eb"), ("* >", "%2A%20%3E")] {
        assert!(nats(subject, id).contains(&format!("subject: \"orders.{token}\"")), "{id}");
    }
    for id in ["", "*", ">", "a b"] {
        assert_refused(&nats("'orders.' + ID", id));
    }
}
